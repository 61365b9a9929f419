package dialect

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect/compat"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

func TestADefaultForThinkingYieldsToTheClientsChoice(t *testing.T) {
	const unchanged = ""
	for name, tc := range map[string]struct {
		route      string
		think      Think
		body, want string
	}{
		"chat, off":               {ChatRoute, ThinkOff, `{}`, `{"think":false}`},
		"chat, on":                {ChatRoute, ThinkOn, `{}`, `{"think":true}`},
		"generate, level":         {GenerateRoute, "low", `{}`, `{"think":"low"}`},
		"null is no choice":       {ChatRoute, ThinkOff, `{"think":null}`, `{"think":false}`},
		"false is a choice":       {GenerateRoute, ThinkOn, `{"think":false}`, unchanged},
		"Ollama ignores the case": {ChatRoute, ThinkOff, `{"Think":true}`, unchanged},

		"chat completion, off":           {ChatCompletionsRoute, ThinkOff, `{}`, `{"reasoning_effort":"none"}`},
		"chat completion, on":            {ChatCompletionsRoute, ThinkOn, `{}`, `{"reasoning_effort":"medium"}`},
		"chat completion, level":         {ChatCompletionsRoute, "high", `{}`, `{"reasoning_effort":"high"}`},
		"chat completion, own effort":    {ChatCompletionsRoute, ThinkOff, `{"reasoning_effort":"low"}`, unchanged},
		"chat completion, own reasoning": {ChatCompletionsRoute, ThinkOff, `{"reasoning":{"effort":"low"}}`, unchanged},
		"chat completion, own budget":    {ChatCompletionsRoute, ThinkOff, `{"thinking_budget_tokens":99}`, unchanged},
		"chat completion, budget of 0": {
			ChatCompletionsRoute, "high", `{"thinking_budget_tokens":0}`, `{"thinking_budget_tokens":0,"reasoning_effort":"none"}`,
		},
		"chat completion, reasoning without a choice": {
			ChatCompletionsRoute, ThinkOff, `{"reasoning":{"exclude":true}}`,
			`{"reasoning":{"exclude":true,"effort":"none"},"reasoning_effort":"none"}`,
		},
		"chat completion, reasoning disabled": {
			ChatCompletionsRoute, ThinkOn, `{"reasoning":{"enabled":false}}`,
			`{"reasoning":{"enabled":false,"effort":"none"},"reasoning_effort":"none"}`,
		},
		"chat completion, reasoning enabled": {
			ChatCompletionsRoute, ThinkOff, `{"reasoning":{"enabled":true}}`,
			`{"reasoning":{"enabled":true,"effort":"medium"},"reasoning_effort":"medium"}`,
		},
		"chat completion, template switch on": {
			ChatCompletionsRoute, ThinkOff, `{"chat_template_kwargs":{"thinking":true}}`,
			`{"chat_template_kwargs":{"thinking":true},"reasoning_effort":"medium"}`,
		},
		"chat completion, template switch off": {
			ChatCompletionsRoute, "high", `{"chat_template_kwargs":{"enable_thinking":false}}`,
			`{"chat_template_kwargs":{"enable_thinking":false},"reasoning_effort":"none"}`,
		},

		"responses, off":        {ResponsesRoute, ThinkOff, `{"reasoning":null}`, `{"reasoning":{"effort":"none"}}`},
		"responses, summary":    {ResponsesRoute, "low", `{"reasoning":{"summary":"auto"}}`, `{"reasoning":{"summary":"auto","effort":"low"}}`},
		"responses, own effort": {ResponsesRoute, ThinkOff, `{"reasoning":{"effort":"high"}}`, unchanged},
		"responses, own think":  {ResponsesRoute, ThinkOff, `{"think":true}`, unchanged},
		"responses, wrong type": {ResponsesRoute, ThinkOff, `{"reasoning":"high"}`, unchanged},

		"messages, off":          {MessagesRoute, ThinkOff, `{}`, `{"thinking":{"type":"disabled"}}`},
		"messages, on":           {MessagesRoute, ThinkOn, `{}`, `{"thinking":{"type":"enabled"}}`},
		"messages, level":        {MessagesRoute, "low", `{"output_config":{"format":1}}`, `{"output_config":{"format":1,"effort":"low"}}`},
		"messages, own thinking": {MessagesRoute, ThinkOff, `{"thinking":{"type":"adaptive"}}`, unchanged},
		"messages, own effort":   {MessagesRoute, ThinkOff, `{"output_config":{"effort":"high"}}`, unchanged},

		"completions have no field": {CompletionsRoute, ThinkOff, `{}`, unchanged},
		"embeddings have no field":  {EmbedRoute, ThinkOff, `{}`, unchanged},
	} {
		t.Run(name, func(t *testing.T) {
			got := unchanged
			if fields := DefaultThink(tc.route, rawjson.Value(tc.body), tc.think, nil); len(fields) > 0 {
				got = string(rawjson.With([]byte(tc.body), fields...).Bytes())
			}
			if got != tc.want {
				t.Errorf("got %#q, want %#q", got, tc.want)
			}
		})
	}
}

func TestTheDefaultOffSetsTheChatTemplatesSwitches(t *testing.T) {
	const switches = `"chat_template_kwargs":{"enable_thinking":false,"thinking":false}`
	var (
		llamaServer = &compat.Profile{Extra: []compat.Feature{compat.TemplateArguments}}
		sgLang      = &compat.Profile{Extra: llamaServer.Extra, Missing: []compat.Feature{compat.EffortNone}}
	)
	for name, tc := range map[string]struct {
		reader            *compat.Profile
		route, body, want string
	}{
		"a chat completion":           {llamaServer, ChatCompletionsRoute, `{}`, `{` + switches + `,"reasoning_effort":"none"}`},
		"the Responses API":           {llamaServer, ResponsesRoute, `{}`, `{` + switches + `,"reasoning":{"effort":"none"}}`},
		"the effort would be refused": {sgLang, ChatCompletionsRoute, `{}`, `{` + switches + `}`},
		"the client's arguments stay": {
			sgLang, ChatCompletionsRoute, `{"chat_template_kwargs":{"a":1,"thinking":"auto"}}`,
			`{"chat_template_kwargs":{"a":1,"thinking":"auto","enable_thinking":false}}`,
		},
		"the client's switch wins": {
			llamaServer, ResponsesRoute, `{"chat_template_kwargs":{"enable_thinking":true}}`,
			`{"chat_template_kwargs":{"enable_thinking":true},"reasoning":{"effort":"medium"}}`,
		},
	} {
		fields := DefaultThink(tc.route, rawjson.Value(tc.body), ThinkOff, tc.reader)
		if got := string(rawjson.With([]byte(tc.body), fields...).Bytes()); got != tc.want {
			t.Errorf("%s: got %#q, want %#q", name, got, tc.want)
		}
	}
}
