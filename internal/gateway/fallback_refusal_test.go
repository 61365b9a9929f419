package gateway

import (
	"cmp"
	"net/http"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/compat"
)

// hostedService makes the office a service that has only chat completions. refusal returns its error for a request, or "".
func (h *fallbackCluster) hostedService(profile *compat.Profile, refusal func(request gjson.Result) string) {
	const whole = `{"object":"chat.completion","usage":{"prompt_tokens":20,"completion_tokens":9},` +
		`"choices":[{"index":0,"finish_reason":"stop","message":{"role":"assistant","content":"hello"}}]}`
	h.set(func(a, b *cluster.Node) {
		homeIsDown(a, b)
		office := b.OtherEngines[0].Engine
		office.Routes = []string{dialect.ChatCompletionsRoute}
		office.Abilities = &cluster.Abilities{Continues: cluster.ByRepeating, Profile: profile}
	})
	h.office = func(*http.Request) (*http.Response, error) {
		_, body, _ := strings.Cut(h.outside[len(h.outside)-1], " ")
		if why := refusal(gjson.Parse(body)); why != "" {
			return respond(http.StatusBadRequest, `{"error":{"message":"`+why+`"}}`, "Content-Type", "application/json"), nil
		}
		return respond(http.StatusOK, whole, "Content-Type", "application/json"), nil
	}
}

// expectBilledOnce checks that the key and the daily quota have counted exactly one response of hostedService.
func (h *fallbackCluster) expectBilledOnce() {
	h.t.Helper()
	h.set(h.change)
	used := h.views["b"].Load().Fallbacks()[0].Engine.Fallback.UsedTokens
	if used != 29 || len(h.booked) != 1 || h.booked[0].PromptTokens != 20 || h.booked[0].OutputTokens != 9 {
		h.t.Errorf("the quota counts %d tokens, and the key %+v", used, h.booked)
	}
}

func refusesStreams(request gjson.Result) string {
	if request.Get("stream").Bool() || request.Get("stream_options").Exists() {
		return "this account may not stream this model"
	}
	return ""
}

func TestAProviderThatRefusesStreamsServesAClientThatWantsNone(t *testing.T) {
	const hi = `"stream":false,"max_tokens":99,"messages":[{"role":"user","content":"hi"}`
	for name, e := range map[string]clientRequest{
		"its own route":    {body: `{"model":"far",` + hi + `]}`},
		"on its own node":  {body: `{"model":"far",` + hi + `]}`, at: "b"},
		"for a dead node":  {body: `{"model":"m",` + hi + `]}`},
		"through an alias": {body: `{"model":"best",` + hi + `]}`},
		"translated":       {body: `{"model":"far","stream":false,"prompt":"hi"}`, path: dialect.GenerateRoute},
		"with a prefill":   {body: `{"model":"far",` + hi + `,{"role":"assistant","content":"Oh"}]}`, path: dialect.MessagesRoute},
	} {
		t.Run(name, func(t *testing.T) {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				h.hostedService(&compat.Profile{}, refusesStreams)
				e.path = cmp.Or(e.path, dialect.ChatCompletionsRoute)
				w := h.ask(e)
				if body := w.Body.String(); !gjson.Valid(body) || !strings.Contains(body, "hello") {
					t.Fatalf("the provider got %s, and the client %d %s", h.outside, w.Code, body)
				}
				h.expectBilledOnce()
			})
		})
	}
}

func TestAProvidersRefusalOfTheClientsOwnRequestIsPassedOn(t *testing.T) {
	for stream, attempts := range map[string]int{"true": 1, "false": 2} {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			h.hostedService(&compat.Profile{}, func(gjson.Result) string { return "no stream for you" })
			w := h.ask(clientRequest{body: `{"model":"far","prompt":"hi","stream":` + stream + `}`})
			if len(h.outside) != attempts || w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "no stream for you") {
				t.Errorf("the provider got %s, and the client %d %s", h.outside, w.Code, w.Body)
			}
		})
	}
}

func TestReasoningIsTurnedOffOnlyForAModelThatRefusesItWithTools(t *testing.T) {
	const (
		hi       = `{"model":"far","stream":true,"messages":[{"role":"user","content":"hi"}],`
		function = `"tools":[{"type":"function","function":{"name":"f"}}]`
		thinking = `"tools":[{"name":"f"}],"max_tokens":99,"thinking":{"type":"adaptive"}`
	)
	profile := &compat.Profile{Missing: []compat.Feature{compat.ToolsWithReasoning}}
	for name, tc := range map[string]struct {
		path, members    string
		accepts          bool
		efforts, dropped string
	}{
		"by default":            {dialect.ChatRoute, function, false, "default none", ""},
		"think":                 {dialect.ChatRoute, function + `,"think":"high"`, false, "high none", "think"},
		"thinking":              {dialect.MessagesRoute, thinking, false, "default none", "thinking"},
		"own route, by default": {dialect.ChatCompletionsRoute, function, false, "default none", ""},
		"own route, an effort":  {dialect.ChatCompletionsRoute, function + `,"reasoning_effort":"low"`, false, "low none", "reasoning_effort"},
		"an older model":        {dialect.ChatCompletionsRoute, function + `,"reasoning_effort":"low"`, true, "low", ""},
	} {
		t.Run(name, func(t *testing.T) {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				var efforts []string
				h.hostedService(profile, func(request gjson.Result) string {
					effort := cmp.Or(request.Get("reasoning_effort").Str, "default")
					efforts = append(efforts, effort)
					if tc.accepts || effort == "none" {
						return ""
					}
					return "Function tools with reasoning_effort are not supported"
				})
				w := h.ask(clientRequest{path: tc.path, body: hi + tc.members + "}"})
				dropped := w.Header().Get(droppedHeader)
				if w.Code != http.StatusOK || strings.Join(efforts, " ") != tc.efforts || dropped != tc.dropped {
					t.Fatalf("sent the efforts %q, dropped %q, and got %d %s", efforts, dropped, w.Code, w.Body)
				}
				h.expectBilledOnce()
			})
		})
	}
}

func TestAnUpstreamErrorIsNoRefusalOfAStream(t *testing.T) {
	const hi = `{"model":"far","stream":false,"max_tokens":99,"messages":[{"role":"user","content":"hi"}`
	for _, e := range []clientRequest{
		{path: dialect.ChatCompletionsRoute, body: hi + `]}`},
		{path: dialect.MessagesRoute, body: hi + `,{"role":"assistant","content":"Oh"}]}`},
	} {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			h.hostedService(&compat.Profile{}, func(gjson.Result) string { return "Upstream error: the prompt was flagged" })
			w := h.ask(e)
			if len(h.outside) != 1 || w.Code != http.StatusBadRequest {
				t.Errorf("%s: the provider got %d requests, and the client %d %s", e.path, len(h.outside), w.Code, w.Body)
			}
		})
	}
}
