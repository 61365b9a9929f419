package dialect

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect/compat"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Think is a value of Ollama's field "think": ThinkOff, ThinkOn, or one of ThinkLevels.
type Think string

// These values turn thinking off or on, without choosing a level.
const (
	ThinkOff Think = "false"
	ThinkOn  Think = "true"
)

// ThinkLevels are the levels that every API format can express.
var ThinkLevels = []Think{"low", "medium", "high"}

// thinkFields are the paths of the fields in which a client makes its own choice about thinking. Completions is missing, because it has
// no such field.
var thinkFields = map[string][]string{
	GenerateRoute:        {"think"},
	ChatRoute:            {"think"},
	ChatCompletionsRoute: {"reasoning_effort", "reasoning.effort"},
	ResponsesRoute:       {"reasoning.effort", "think"},
	MessagesRoute:        {"thinking", "output_config.effort"},
}

// DefaultThink returns the fields that give a request a default for thinking, in the API format of its route. It returns none if the
// client has made its own choice, or if the route has no such field. reader is the profile of the engine that reads the body, or nil.
func DefaultThink(route string, body rawjson.Value, think Think, reader *compat.Profile) []rawjson.Field {
	paths, hasField := thinkFields[route]
	isSet := func(path string) bool { return !valueAt(body, path).IsNull() }
	if !hasField || slices.ContainsFunc(paths, isSet) {
		return nil
	}

	isLevel := slices.Contains(ThinkLevels, think)
	switch {
	case route == ChatCompletionsRoute || route == ResponsesRoute:
		return think.openAIFields(route, body, reader)
	case route == MessagesRoute && isLevel:
		return fieldAt(body, "output_config.effort", think.effort())
	case route == MessagesRoute && think == ThinkOn:
		return fieldAt(body, "thinking.type", `"enabled"`)
	case route == MessagesRoute:
		return fieldAt(body, "thinking.type", `"disabled"`)
	case isLevel:
		return fieldAt(body, "think", think.effort())
	}
	return fieldAt(body, "think", string(think))
}

// openAIFields is DefaultThink for a request without a reasoning effort on one of OpenAI's routes.
func (t Think) openAIFields(route string, body rawjson.Value, reader *compat.Profile) (fields []rawjson.Field) {
	t = t.unlessClientSwitches(body)
	if t == "" {
		return nil
	}

	// llama-server may ignore the effort "none", and SGLang may refuse it. Both obey the chat template's switches.
	if t == ThinkOff && reader.Adds(compat.TemplateArguments) {
		fields = templateSwitchesOff(body)
		if reader.Lacks(compat.EffortNone) {
			return fields
		}
	}

	// In a chat completion, Ollama ignores reasoning_effort beside any object "reasoning", and other engines ignore that object.
	if route == ResponsesRoute || body.Get("reasoning").IsObject() {
		fields = append(fields, fieldAt(body, "reasoning.effort", t.effort())...)
	}
	if route == ChatCompletionsRoute {
		fields = append(fields, fieldAt(body, "reasoning_effort", t.effort())...)
	}
	return fields
}

// unlessClientSwitches returns the client's choice if it has used the switch of another engine, "" if it has a thinking budget other
// than 0, and otherwise t. Ollama ignores these fields, so without an effort its model would think although the client says no.
func (t Think) unlessClientSwitches(body rawjson.Value) Think {
	for _, path := range []string{"chat_template_kwargs.enable_thinking", "chat_template_kwargs.thinking", "reasoning.enabled"} {
		if own := valueAt(body, path); own.IsTrue() || own.IsFalse() {
			return Think(own)
		}
	}

	switch budget, isSet := body.Get("thinking_budget_tokens").Number(); {
	case !isSet:
		return t
	case budget == 0:
		return ThinkOff
	}
	return ""
}

// templateSwitchesOff returns the field that turns off those of the chat template's switches for thinking that the client has left out.
func templateSwitchesOff(body rawjson.Value) []rawjson.Field {
	const arguments = "chat_template_kwargs"
	var switches []rawjson.Field
	for _, name := range []string{"enable_thinking", "thinking"} {
		if body.Get(arguments).Get(name).IsNull() {
			switches = append(switches, rawjson.Field{Name: name, Value: rawjson.Literal("false")})
		}
	}
	return objectWith(body, arguments, switches...)
}

// effort returns t as one of OpenAI's reasoning efforts, in JSON.
func (t Think) effort() string {
	switch t {
	case ThinkOff:
		return `"none"`
	case ThinkOn:
		return `"medium"`
	}
	return `"` + string(t) + `"`
}

// valueAt returns the value at a path such as "reasoning.effort", or nil.
func valueAt(v rawjson.Value, path string) rawjson.Value {
	for name := range strings.SplitSeq(path, ".") {
		v = v.Get(name)
	}
	return v
}

// fieldAt returns the field of body that sets a path of one or two names to a JSON text, or none as objectWith does.
func fieldAt(body rawjson.Value, path, text string) []rawjson.Field {
	name, member, isNested := strings.Cut(path, ".")
	if !isNested {
		return []rawjson.Field{{Name: name, Value: rawjson.Literal(text)}}
	}
	return objectWith(body, name, rawjson.Field{Name: member, Value: rawjson.Literal(text)})
}

// objectWith returns the field of body that sets members of a nested object, which keeps its other members. It returns none if the
// client has sent something else in the place of that object, which is left for the engine to refuse.
func objectWith(body rawjson.Value, name string, members ...rawjson.Field) []rawjson.Field {
	object := body.Get(name)
	if object.IsNull() {
		object = rawjson.Value("{}")
	}
	if !object.IsObject() {
		return nil
	}
	return []rawjson.Field{{Name: name, Value: rawjson.With(object, members...)}}
}
