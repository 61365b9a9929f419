package translate

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// toolSpec declares a function that the model may call.
type toolSpec struct {
	name        string
	description rawjson.Value
	schema      rawjson.Value
	strict      string // the field that demands arguments which follow the schema; "" if none does
}

// toolChoice says whether the model must call a tool. The zero value leaves that to the model.
type toolChoice struct {
	field string
	mode  string // "", noCall or mustCall
	name  string // of the only tool that it may call
}

// The modes of a toolChoice, in OpenAI's words.
const (
	noCall   = "none"
	mustCall = "required"
)

// applyChoice keeps only the tool that the model must call. llama-server ignores a choice by name, whereas a list of one tool works
// with every engine. A choice of a tool that is not declared is dropped.
func (p *prompt) applyChoice() {
	chosen := func(t toolSpec) bool { return p.choice.name == "" || t.name == p.choice.name }
	if slices.ContainsFunc(p.tools, chosen) {
		p.tools = slices.DeleteFunc(p.tools, func(t toolSpec) bool { return !chosen(t) })
		return
	}
	if p.choice.mode == mustCall {
		p.drop(p.choice.field)
	}
	p.choice = toolChoice{}
	if len(p.tools) == 0 {
		p.serial = "" // OpenAI refuses this field without tools
	}
}

// toolCall is a call in an earlier response. Its arguments are either a JSON object, or a JSON string with the text of one.
type toolCall struct {
	id, name  string
	arguments rawjson.Value
	field     string // of the arguments
}

// matchCalls gives each call an id, and each result the id and the name of its call. Ollama's clients send no ids, so there a result
// belongs to the first call of its tool that has no result yet.
func (p *prompt) matchCalls() {
	made := 0
	var open []toolCall
	for i := range p.turns {
		t := &p.turns[i]
		for j := range t.calls {
			if t.calls[j].id == "" {
				made++
				t.calls[j].id = newCallID(made)
			}
		}
		if t.role == assistantRole {
			open = slices.Clone(t.calls)
		}
		if t.role != toolRole {
			continue
		}
		if at := slices.IndexFunc(open, t.isResultOf); at >= 0 {
			t.callID, t.toolName = open[at].id, open[at].name
			open = slices.Delete(open, at, at+1)
		} else if t.callID == "" {
			made++
			t.callID = newCallID(made)
		}
	}
}

// isResultOf reports whether a tool's turn may be the result of a call.
func (t *turn) isResultOf(c toolCall) bool {
	if t.callID != "" {
		return t.callID == c.id
	}
	return t.toolName == "" || t.toolName == c.name
}

// maxTurnCalls bounds the calls of one turn, since each result searches them.
const maxTurnCalls = 1000

// addCall adds a call to an assistant's turn. It drops a call without a name.
func (r *reading) addCall(t *turn, c toolCall) {
	switch {
	case c.name == "":
		r.drop(r.memberName())
		return
	case len(t.calls) == maxTurnCalls:
		r.refuse("exceeds the maximum of 1000 tool calls in one message")
	}
	t.calls = append(t.calls, c)
}

// arguments reads the arguments of a call. It reserves memory because converting them between an object and a string copies them.
func (r *reading) arguments(c *toolCall, v rawjson.Value) {
	if !v.IsObject() && !v.IsString() {
		r.refuse("must be an object or a string")
	}
	r.reserveMemory(2 * len(v))
	c.arguments, c.field = v, r.field()
}

// addTool declares a tool. It drops a tool without a name, which no model could call.
func (r *reading) addTool(t toolSpec) {
	if t.name == "" {
		r.drop("tools")
		return
	}
	r.tools = append(r.tools, t)
}

// toolMember reads a member of a function's declaration that all forms have. schema is the form's name for the parameters.
func (r *reading) toolMember(t *toolSpec, schema, name string, v rawjson.Value) {
	switch name {
	case "name":
		t.name = r.name(v)
	case "description":
		t.description = r.stringValue(v)
	case schema:
		t.schema = r.schema(v)
	case "strict":
		if v.IsTrue() {
			t.strict = r.field()
		} else if !v.IsFalse() {
			r.other(name, v)
		}
	default:
		r.other(name, v)
	}
}

// functions reads the tools of /api/chat and of chat completions.
func (r *reading) functions(list rawjson.Value) {
	for declared := range r.list(list) {
		var t toolSpec
		r.function(declared, func(name string, v rawjson.Value) { r.toolMember(&t, "parameters", name, v) })
		r.addTool(t)
	}
}

// functionCalls reads the calls in a message of /api/chat or of chat completions.
func (r *reading) functionCalls(t *turn, list rawjson.Value) {
	for call := range r.list(list) {
		var c toolCall
		r.function(call, func(name string, v rawjson.Value) {
			switch name {
			case "id":
				r.optional(func() { c.id = cmp.Or(r.name(v), c.id) })
			case "name":
				c.name = r.name(v)
			case "arguments":
				r.arguments(&c, v)
			case "index", "parsed_arguments": // these only repeat something
			default:
				r.other(name, v)
			}
		})
		r.addCall(t, c)
	}
}

// function reads an object of the type "function". It gives read the members of its member "function", and its id and index. If
// there is no such member, read gets the members of the object itself.
func (r *reading) function(v rawjson.Value, read func(name string, v rawjson.Value)) {
	nested := !v.Get("function").IsNull()
	for name, v := range r.fields(v) {
		switch {
		case name == "function":
			for name, v := range r.fields(v) {
				read(name, v)
			}
		case name == "type" && v.Inside().Is("function"):
		case nested && name != "id" && name != "index":
			r.other(name, v)
		default:
			read(name, v)
		}
	}
}

// openAIChoice reads the tool_choice of both of OpenAI's forms.
func (r *reading) openAIChoice(v rawjson.Value) {
	r.choice.field = r.field()
	if v.IsObject() {
		r.choice.mode = mustCall
		r.function(v, func(name string, v rawjson.Value) {
			if name == "name" {
				r.choice.name = r.name(v)
			} else {
				r.other(name, v)
			}
		})
		if r.choice.name == "" {
			r.refuse("names no function")
		}
		return
	}
	switch mode := r.name(v); mode {
	case "auto":
	case noCall, mustCall:
		r.choice.mode = mode
	default:
		r.unknownValue(mode)
	}
}
