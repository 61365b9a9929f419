package translate

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file reads the requests of /v1/responses.

func (r *reading) responsesRequest(body rawjson.Value) {
	for name, v := range r.request(dialect.ResponsesRoute, body) {
		switch name {
		case "model":
		case "stream":
			r.stream = r.bool(v)
		case "stream_options":
			r.streamOptions(v)
		case "instructions":
			r.system = appendPiece(nil, r.string(v))
		case "input":
			r.responsesInput(v)
		case "tools":
			r.responsesTools(v, "")
		case "tool_choice":
			r.openAIChoice(v)
		case "parallel_tool_calls":
			r.parallelCalls(v)
		case "reasoning":
			r.reasoning(v)
		case "think": // Ollama's addition
			r.think(v)
		case "text":
			r.responsesText(v)
		case "include":
			r.responsesInclude(v)
		case "background":
			r.onlyFalse(v)
		case "previous_response_id", "conversation":
			if !v.IsEmpty() {
				r.refuse("needs an engine that stores responses: send the whole conversation in input")
			}
		default:
			r.setting(name, v)
		}
	}
	r.continues = r.continues && r.endsWithAssistant()
}

func (r *reading) responsesText(v rawjson.Value) {
	for name, v := range r.fields(v) {
		switch name {
		case "format":
			r.schemaFormat(v)
		case "verbosity": // a hint that only OpenAI's own models know
			r.drop(r.field())
		default:
			r.other(name, v)
		}
	}
}

// responsesInclude reads which extras the response is to have. It always has the thinking, and never the others.
func (r *reading) responsesInclude(list rawjson.Value) {
	for range r.list(list) {
		r.drop("include")
	}
}

func (r *reading) responsesInput(v rawjson.Value) {
	if v.IsString() {
		r.addTurn(turn{role: userRole, content: appendPiece(nil, v.Inside())})
		return
	}
	for item := range r.list(v) {
		r.continues = false
		switch kind := r.typeOf(item); kind {
		case "message", "":
			r.messageItem(item)
		case "reasoning":
			r.reasoningItem(item)
		case "function_call", "custom_tool_call":
			r.callItem(item)
		case "function_call_output", "custom_tool_call_output":
			r.outputItem(item)
		case "agent_message":
			r.agentMessage(item)
		case "web_search_call", "tool_search_call", "tool_search_output": // their tools are dropped too
			r.drop(kind)
		default:
			r.unknownType(kind)
		}
	}
}

// itemMember handles a member that says nothing to the model, or is unknown.
func (r *reading) itemMember(name string, v rawjson.Value) {
	switch name {
	case "type", "id", "status", "phase", "parsed_arguments":
	default:
		r.other(name, v)
	}
}

// assistantTurn returns the turn to which the assistant's next item belongs. The items of one response make one turn.
func (r *reading) assistantTurn() *turn {
	if len(r.turns) == 0 || r.turns[len(r.turns)-1].role != assistantRole {
		r.addTurn(turn{role: assistantRole})
	}
	return &r.turns[len(r.turns)-1]
}

func (r *reading) messageItem(item rawjson.Value) {
	var t turn
	for name, v := range r.fields(item) {
		switch name {
		case "role":
			t.role = r.role(v)
		case "content":
			t.content = r.responsesContent(v)
		case "status": // vLLM continues a message with such a status
			r.continues = v.Inside().Is("incomplete") || v.Inside().Is("in_progress")
		default:
			r.itemMember(name, v)
		}
	}
	if t.role != assistantRole {
		r.addTurn(t)
		return
	}
	response := r.assistantTurn()
	response.content = append(response.content, t.content...)
}

// agentMessage reads what one of Codex's agents tells another. Like Ollama, it makes that a message of the user.
func (r *reading) agentMessage(item rawjson.Value) {
	t := turn{role: userRole}
	if author := r.nameIn(item, "author"); author != "" {
		t.content = appendPiece(nil, rawjson.Quote("The agent "+author+" writes:").Inside())
	}
	for name, v := range r.fields(item) {
		switch name {
		case "author":
		case "content":
			t.content = append(t.content, r.responsesContent(v)...)
		default:
			r.itemMember(name, v)
		}
	}
	r.addTurn(t)
}

func (r *reading) responsesContent(v rawjson.Value) (content []piece) {
	if v.IsString() {
		return appendPiece(nil, v.Inside())
	}
	for part := range r.list(v) {
		switch kind := r.typeOf(part); kind {
		case "input_text", "output_text", "text", "reasoning_text", "summary_text":
			content = r.textPart(content, part, "text")
		case "refusal", "encrypted_content": // Codex has plain text in both
			content = r.textPart(content, part, kind)
		case "input_image":
			if part.Get("image_url").IsEmpty() { // a file that is stored at OpenAI
				r.drop(kind)
				continue
			}
			r.only(part, "image_url", func(url rawjson.Value) { content = append(content, r.pictureAt(url)) })
		default:
			r.unknownType(kind)
		}
	}
	return content
}

// reasoningItem reads earlier thinking. llama-server and vLLM put it into the content. Ollama and this gateway put it into the
// summary, and repeat it in encrypted_content.
func (r *reading) reasoningItem(item rawjson.Value) {
	var content, summary []piece
	encrypted := false
	for name, v := range r.fields(item) {
		switch name {
		case "content":
			r.optional(func() { content = r.responsesContent(v) })
		case "summary":
			r.optional(func() { summary = r.responsesContent(v) })
		case "encrypted_content":
			encrypted = !v.IsEmpty()
		default:
			r.itemMember(name, v)
		}
	}
	if len(content) == 0 {
		content = summary
	}
	switch {
	case hasMedia(content):
		r.drop("reasoning")
	case len(content) > 0:
		response := r.assistantTurn()
		response.thinking = append(response.thinking, content...)
	case encrypted:
		r.drop("encrypted_content") // only its maker can read it
	}
}

func (r *reading) callItem(item rawjson.Value) {
	var c toolCall
	namespace := ""
	for name, v := range r.fields(item) {
		switch name {
		case "call_id":
			c.id = r.name(v)
		case "name":
			c.name = r.name(v)
		case "namespace":
			namespace = r.name(v)
		case "arguments":
			r.arguments(&c, v)
		case "input":
			if r.typeOf(item) != "custom_tool_call" {
				r.other(name, v)
				continue
			}
			r.string(v)
			if r.reserveMemory(len(v)); r.err == nil {
				r.arguments(&c, tree{"input": v}.encode().Bytes())
			}
		default:
			r.itemMember(name, v)
		}
	}
	c.name = flatName(namespace, c.name)
	r.addCall(r.assistantTurn(), c)
}

func (r *reading) outputItem(item rawjson.Value) {
	t := turn{role: toolRole}
	for name, v := range r.fields(item) {
		switch name {
		case "call_id":
			t.callID = r.name(v)
		case "name":
			t.toolName = r.name(v)
		case "namespace": // the call has it too
		case "output":
			t.content = r.responsesContent(v)
		default:
			r.itemMember(name, v)
		}
	}
	r.addTurn(t)
}

// flatName returns one name for a tool in a namespace. Other forms have no namespaces.
func flatName(namespace, name string) string {
	if namespace == "" || name == "" || strings.HasSuffix(namespace, "_") {
		return namespace + name
	}
	return namespace + "__" + name
}

func (r *reading) responsesTools(list rawjson.Value, namespace string) {
	for declared := range r.list(list) {
		switch kind := r.typeOf(declared); {
		case kind == "namespace":
			r.namespace(declared, namespace)
		case kind == "function" || kind == "custom" || kind == "":
			r.responsesTool(declared, namespace, kind == "custom")
		default: // the server would have to run it; Codex offers web_search unasked, to every engine
			r.drop(kind)
		}
	}
}

func (r *reading) namespace(declared rawjson.Value, outer string) {
	namespace := r.nameIn(declared, "name")
	if outer != "" { // a call names only one namespace
		r.drop("namespace")
		return
	}
	for name, v := range r.fields(declared) {
		switch name {
		case "type", "name":
		case "description":
			r.drop("namespace.description") // each of its tools has its own
		case "tools":
			r.responsesTools(v, namespace)
		default:
			r.other(name, v)
		}
	}
}

// responsesTool reads a function, or a custom tool. A custom tool takes free text, and becomes a function with one parameter.
func (r *reading) responsesTool(declared rawjson.Value, namespace string, custom bool) {
	var t toolSpec
	input := tree{"type": "string"}
	for name, v := range r.fields(declared) {
		switch {
		case name == "type":
		case name == "format" && custom:
			if grammar := v.Get("definition"); grammar.IsString() {
				r.drop(name) // the model is only told of the grammar, and not held to it
				r.reserveMemory(2 * len(grammar))
				input["description"] = joined{rawjson.Escaped(`A text that follows this grammar:\n`), grammar.Inside()}
			}
		default:
			r.toolMember(&t, "parameters", name, v)
		}
	}
	if custom && r.err == nil {
		t.schema = tree{"type": "object", "properties": tree{"input": input}, "required": rawjson.Value(`["input"]`)}.encode().Bytes()
	}
	client := dialect.ToolName{Namespace: namespace, Name: t.name, Custom: custom}
	r.reserveMemory(4 * len(namespace)) // each tool has copies of it
	t.name = flatName(namespace, t.name)
	if namespace != "" || custom {
		if r.clientTools == nil {
			r.clientTools = map[string]dialect.ToolName{}
		}
		r.clientTools[t.name] = client
	}
	r.addTool(t)
}
