package dialect

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/rawjson"
)

// This file reads and writes the requests of /v1/messages.

func (r *reading) messagesRequest(body rawjson.Value) {
	for name, v := range r.fields(body) {
		switch name {
		case "model":
		case "stream":
			r.stream = r.bool(v)
		case "system":
			r.anthropicSystem(v)
		case "messages":
			for message := range r.list(v) {
				r.anthropicMessage(message)
			}
		case "tools":
			for declared := range r.list(v) {
				r.anthropicTool(declared)
			}
		case "tool_choice":
			r.anthropicChoice(v)
		case "thinking":
			r.anthropicThinking(v)
		case "output_format":
			r.schemaFormat(v)
		case "output_config":
			r.outputConfig(v)
		default:
			r.setting(name, v)
		}
	}
	r.continues = r.endsWithAssistant()
}

// billingHeader begins a block that Claude Code puts first. It differs in each request, so no engine could use its cache.
const billingHeader = "x-anthropic-billing-header"

func (r *reading) anthropicSystem(v rawjson.Value) {
	var t turn
	r.anthropicContent(&t, v, false)
	r.system = t.content
	if len(t.content) > 1 {
		if _, bills := t.content[0].text.CutPrefix(billingHeader); bills {
			r.system = t.content[1:]
			r.dropField(billingHeader)
		}
	}
}

func (r *reading) anthropicMessage(message rawjson.Value) {
	var t turn
	before := len(r.turns)
	for name, v := range r.fields(message) {
		switch name {
		case "role":
			t.role = r.role(v)
		case "content":
			r.anthropicContent(&t, v, true)
		default:
			r.other(name, v)
		}
	}
	if onlyResults := len(r.turns) > before && len(t.content)+len(t.calls)+len(t.thinking) == 0; !onlyResults {
		r.addTurn(t)
	}
}

// anthropicContent reads a text or a list of blocks. Only a message may have calls, results and thinking. A result becomes a turn
// of its own, before that of its message.
func (r *reading) anthropicContent(t *turn, v rawjson.Value, inMessage bool) {
	if v.IsString() {
		t.content = appendPiece(nil, v.Inside())
		return
	}
	for block := range r.list(v) {
		switch kind := r.typeOf(block); {
		case kind == "text":
			t.content = r.textPart(t.content, block, kind)
		case kind == "image":
			r.only(block, "source", func(source rawjson.Value) { t.content = append(t.content, r.anthropicPicture(source)) })
		case kind == "thinking" && inMessage:
			t.thinking = r.textPart(t.thinking, block, kind)
		case kind == "redacted_thinking" && inMessage:
			r.dropField(kind) // only Anthropic can read it
		case kind == "tool_use" && inMessage:
			r.toolUse(t, block)
		case kind == "tool_result" && inMessage:
			r.toolResult(block)
		default:
			r.unknownType(kind)
		}
	}
}

func (r *reading) anthropicPicture(source rawjson.Value) piece {
	switch kind := r.typeOf(source); kind {
	case "base64":
		return r.embedded(r.name(source.Get("media_type")), r.string(source.Get("data")))
	case "url":
		return r.pictureAt(source.Get("url"))
	default:
		r.unknownType(kind)
		return piece{}
	}
}

func (r *reading) toolUse(t *turn, block rawjson.Value) {
	var c toolCall
	for name, v := range r.fields(block) {
		switch name {
		case "type", "caller":
		case "id":
			c.id = r.name(v)
		case "name":
			c.name = r.name(v)
		case "input":
			r.arguments(&c, v)
		default:
			r.other(name, v)
		}
	}
	r.addCall(t, c)
}

func (r *reading) toolResult(block rawjson.Value) {
	t := turn{role: toolRole}
	for name, v := range r.fields(block) {
		switch name {
		case "type":
		case "tool_use_id":
			t.callID = r.name(v)
		case "content":
			r.anthropicContent(&t, v, false)
		case "is_error":
			t.failed = r.bool(v)
		default:
			r.other(name, v)
		}
	}
	r.addTurn(t)
}

func (r *reading) anthropicTool(declared rawjson.Value) {
	if kind := r.typeOf(declared); kind != "" && kind != "custom" { // Anthropic runs or describes such a tool itself
		r.unknownType(kind)
	}
	var t toolSpec
	for name, v := range r.fields(declared) {
		if name != "type" {
			r.toolMember(&t, name, v)
		}
	}
	r.addTool(t)
}

func (r *reading) anthropicChoice(v rawjson.Value) {
	r.choice.field = r.field()
	switch kind := r.typeOf(v); kind {
	case "auto":
	case "none":
		r.choice.mode = noCall
	case "any", "tool":
		r.choice.mode = mustCall
	default:
		r.unknownType(kind)
	}
	for name, v := range r.fields(v) {
		switch name {
		case "type":
		case "name":
			r.choice.name = r.name(v)
		case "disable_parallel_tool_use":
			if r.bool(v) {
				r.serial = r.field()
			}
		default:
			r.other(name, v)
		}
	}
}

func (r *reading) anthropicThinking(v rawjson.Value) {
	r.thinking.field = r.field()
	switch kind := r.typeOf(v); kind {
	case "adaptive": // the model decides
	case "enabled":
		r.thinking.on = true
	case "disabled":
		r.thinking.off = true
	default:
		r.unknownType(kind)
	}
	for name, v := range r.fields(v) {
		switch name {
		case "type":
		case "budget_tokens":
			r.number(v)
			r.thinking.budget = v
		case "display": // whether the client gets a summary of the thinking
			r.dropField(r.field())
		default:
			r.other(name, v)
		}
	}
}

func (r *reading) outputConfig(v rawjson.Value) {
	for name, v := range r.fields(v) {
		switch name {
		case "format":
			r.schemaFormat(v)
		case "effort":
			r.effort(v)
		default:
			r.other(name, v)
		}
	}
}

// messagesLimit is the limit of tokens for a client that has set none. This form demands one.
const messagesLimit = 8192

func (p *prompt) messagesRequest() tree {
	limit := messagesLimit
	if given, is := p.take("max_tokens").Number(); is {
		limit = int(given)
	}
	request := tree{"max_tokens": limit, "stop_sequences": p.take("stop")}
	p.move(request, "temperature", "top_p", "top_k")
	p.refuseSettings()
	turns := p.conversation()
	if len(turns) > 0 && turns[0].role == systemRole {
		request["system"], turns = p.anthropicBlocks(turns[0].content), turns[1:]
	}
	request["messages"] = p.anthropicMessages(turns)
	p.writeAnthropicTools(request)

	config := tree{}
	if p.format.schema != nil {
		config["format"] = tree{"type": "json_schema", "schema": p.bareSchema()}
	} else if p.format.field != "" {
		config["format"] = tree{"type": "json_schema", "schema": tree{"type": "object"}}
	}
	switch wish := p.thinking; {
	case wish.off:
		request["thinking"] = tree{"type": "disabled"}
	case wish.effort != "":
		request["thinking"], config["effort"] = tree{"type": "adaptive"}, wish.effort
	case wish.budget != nil:
		request["thinking"] = tree{"type": "enabled", "budget_tokens": wish.budget}
	case wish.on:
		request["thinking"] = tree{"type": "enabled", "budget_tokens": limit - 1} // the most that the form allows
	}
	if len(config) > 0 {
		request["output_config"] = config
	}
	return request
}

// anthropicMessages returns the turns as messages. The results of tools are blocks of the user's next message.
func (p *prompt) anthropicMessages(turns []turn) []tree {
	messages := []tree{}
	var results []tree
	for i, t := range turns {
		blocks := p.anthropicBlocks(t.content)
		if t.role == toolRole {
			results = append(results, tree{"type": "tool_result", "tool_use_id": t.callID, "content": blocks})
			if last := i+1 == len(turns); last || turns[i+1].role != toolRole && turns[i+1].role != userRole {
				messages, results = append(messages, tree{"role": userRole, "content": results}), nil
			}
			continue
		}
		if t.thinking != nil {
			blocks = slices.Insert(blocks, 0, tree{"type": "thinking", "thinking": textOf(t.thinking), "signature": ""})
		}
		for _, c := range t.calls {
			blocks = append(blocks, tree{"type": "tool_use", "id": c.id, "name": c.name, "input": p.argumentsObject(c)})
		}
		messages, results = append(messages, tree{"role": t.role, "content": slices.Insert(blocks, 0, results...)}), nil
	}
	return messages
}

func (p *prompt) anthropicBlocks(content []piece) []tree {
	blocks := []tree{}
	for _, piece := range content {
		switch m := piece.media; {
		case m == nil:
			blocks = append(blocks, tree{"type": "text", "text": joined{piece.text}})
		case m.isAudio():
			p.cannotSay(m.field)
		case m.url != nil:
			blocks = append(blocks, tree{"type": "image", "source": tree{"type": "url", "url": joined{m.url}}})
		default:
			blocks = append(blocks, tree{"type": "image", "source": tree{"type": "base64", "media_type": m.kind, "data": joined{m.data}}})
		}
	}
	return blocks
}

func (p *prompt) writeAnthropicTools(request tree) {
	var tools []tree
	for _, t := range p.tools {
		tools = append(tools, t.members("input_schema"))
	}
	request["tools"] = tools
	switch serial := p.serial != ""; {
	case p.choice.mode == noCall:
		request["tool_choice"] = tree{"type": "none"}
	case p.choice.mode == mustCall:
		request["tool_choice"] = tree{"type": "any", "disable_parallel_tool_use": serial}
	case serial:
		request["tool_choice"] = tree{"type": "auto", "disable_parallel_tool_use": true}
	}
}
