package translate

import (
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/compat"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A gap is a part of a request that an engine is known to ignore or refuse, although it serves the request's route. Such a request is
// translated to chat completions. If it is a chat completion already, only that part is rewritten.
type gap struct {
	route     string
	inEngine  func(*compat.Profile) bool    // reports whether an engine has the gap
	inRequest func(body rawjson.Value) bool // reports whether a request runs into it
}

var gaps = []gap{
	{dialect.ResponsesRoute, lacking(compat.ResponsesFormat), hasTextFormat},
	{dialect.ResponsesRoute, lacking(compat.ResponsesItems), hasRareTools},
	{dialect.ResponsesRoute, lacking(compat.ResponsesItems), hasRareItems},
	{dialect.MessagesRoute, lacking(compat.MessagesOptions), hasRareOptions},
	{dialect.MessagesRoute, lacking(compat.MessagesOptions), hasSystemMessage},
	{dialect.ChatCompletionsRoute, lacking(compat.JSONObject), asksForAnyObject},
	{dialect.ChatCompletionsRoute, lacking(compat.ResponseFormat), hasResponseFormat},
	{dialect.ChatCompletionsRoute, lacking("reasoning_effort"), hasEffort},
	{dialect.ChatCompletionsRoute, lacking(compat.ReasoningContent), hasEarlierThinking},
	{dialect.ChatCompletionsRoute, lacking(compat.ToolsWithReasoning), hasTools},
	{dialect.ChatCompletionsRoute, func(p *compat.Profile) bool { return p.Adds(compat.CompletionLimit) }, hasOnlyOldLimit},
}

// HasGap reports whether an engine would ignore or refuse a part of a request on the request's own route.
func HasGap(route string, text []byte, profile *compat.Profile) bool {
	var body rawjson.Value
	for _, g := range gaps {
		if g.route != route || !g.inEngine(profile) {
			continue
		}

		// The body is only parsed if the engine has a gap. Invalid JSON is left for the engine to refuse.
		if body == nil {
			body, _, _ = rawjson.First(text)
		}
		if g.inRequest(body) {
			return true
		}
	}
	return false
}

func lacking(f compat.Feature) func(*compat.Profile) bool {
	return func(p *compat.Profile) bool { return p.Lacks(f) }
}

func isOneOf(v rawjson.Value, texts ...string) bool {
	return slices.ContainsFunc(texts, v.Inside().Is)
}

func asksForJSON(format rawjson.Value) bool {
	return isOneOf(format.Get("type"), "json_schema", "json_object")
}

func asksForAnyObject(body rawjson.Value) bool {
	return isOneOf(body.Get("response_format").Get("type"), "json_object")
}

func hasTextFormat(body rawjson.Value) bool { return asksForJSON(body.Get("text").Get("format")) }

func hasResponseFormat(body rawjson.Value) bool { return asksForJSON(body.Get("response_format")) }

func hasEffort(body rawjson.Value) bool { return !body.Get("reasoning_effort").IsNull() }

func hasTools(body rawjson.Value) bool { return !body.Get("tools").IsEmpty() }

func hasOnlyOldLimit(body rawjson.Value) bool {
	return !body.Get("max_tokens").IsNull() && body.Get("max_completion_tokens").IsNull()
}

func isThinkingKey(key rawjson.Escaped) bool {
	return key.Is("reasoning_content") || key.Is("reasoning")
}

// hasEarlierThinking reports whether a message has a field for thinking. An engine that refuses the field also refuses an empty one.
func hasEarlierThinking(body rawjson.Value) bool {
	for message := range body.Get("messages").Elements {
		for key := range message.Members {
			if isThinkingKey(key) {
				return true
			}
		}
	}
	return false
}

func hasRareTools(body rawjson.Value) bool {
	isRare := func(tool rawjson.Value) bool { return isOneOf(tool.Get("type"), "custom", "namespace") }
	return dialect.ContainsElement(body.Get("tools"), isRare)
}

// hasRareItems reports whether the input has an item that only some engines take: a system message that is not the first, an
// assistant's message without a type, reasoning without content, or the call of a custom tool.
func hasRareItems(body rawjson.Value) bool {
	begun := !body.Get("instructions").IsEmpty()
	for item := range body.Get("input").Elements {
		kind := item.Get("type")
		role := item.Get("role")
		switch {
		case begun && isOneOf(role, systemRole, "developer"):
			return true
		case isOneOf(role, assistantRole) && kind == nil:
			return true
		case isOneOf(kind, "reasoning") && item.Get("content").IsEmpty():
			return true
		case isOneOf(kind, "custom_tool_call"):
			return true
		}
		begun = true
	}
	return false
}

// hasRareOptions reports whether a request on /v1/messages asks for JSON, limits the tool calls, or disables thinking.
func hasRareOptions(body rawjson.Value) bool {
	if asksForJSON(body.Get("output_config").Get("format")) || asksForJSON(body.Get("output_format")) {
		return true
	}
	choice := body.Get("tool_choice")
	limitsCalls := isOneOf(choice.Get("type"), "none", "tool") || choice.Get("disable_parallel_tool_use").IsTrue()
	return limitsCalls || isOneOf(body.Get("thinking").Get("type"), "disabled")
}

func hasSystemMessage(body rawjson.Value) bool {
	isSystem := func(message rawjson.Value) bool { return isOneOf(message.Get("role"), systemRole) }
	return dialect.ContainsElement(body.Get("messages"), isSystem)
}

// amendChat rewrites the gaps of a request for chat completions. All other fields, and the response, stay as they are.
func amendChat(s Source, body rawjson.Value) (*Translation, error) {
	t := &Translation{TranslateResponse: func(*http.Response, time.Time) error { return nil }}
	fields := []rawjson.Field{{Name: "model", Value: rawjson.Pieces{rawjson.Quote(s.EngineModel)}}}
	profile := s.To.Profile

	if profile.Lacks(compat.ResponseFormat) && hasResponseFormat(body) {
		t.Dropped = append(t.Dropped, "response_format")
	}

	// Some models take tools only while they do not reason. If the engine refuses the request for that, a retry turns reasoning off.
	mayReason := s.To.accepts(toolsWithReasoning)
	if mayReason {
		t.negotiable = []string{toolsWithReasoning}
	} else {
		fields = append(fields, rawjson.Field{Name: "reasoning_effort", Value: rawjson.Literal(`"none"`)})
	}
	if hasEffort(body) && (profile.Lacks("reasoning_effort") || !mayReason) {
		t.Dropped = append(t.Dropped, "reasoning_effort")
	}

	if profile.Lacks(compat.JSONObject) && asksForAnyObject(body) {
		fields = append(fields, rawjson.Field{Name: "response_format", Value: anyObjectFormat().encode()})
	}

	renamesLimit := profile.Adds(compat.CompletionLimit) && hasOnlyOldLimit(body)
	dropsThinking := profile.Lacks(compat.ReasoningContent) && hasEarlierThinking(body)
	if renamesLimit {
		fields = append(fields, rawjson.Field{Name: "max_completion_tokens", Value: rawjson.Pieces{body.Get("max_tokens")}})
	}

	// Members are removed by overwriting them. That needs a copy of the body, because another engine may get the original.
	if renamesLimit || dropsThinking {
		if s.Hold != nil {
			if err := s.Hold(int64(len(body))); err != nil {
				return nil, err
			}
		}
		body = slices.Clone(body)
	}

	if renamesLimit {
		rawjson.Blank(body, func(key rawjson.Escaped) bool { return key.Is("max_tokens") })
	}
	if dropsThinking {
		t.Dropped = append(t.Dropped, "messages.thinking")
		for message := range body.Get("messages").Elements {
			rawjson.Blank(message, isThinkingKey)
		}
	}

	t.Body = rawjson.With(body, fields...)
	return t, nil
}
