package dialect

import "slices"

// This file writes the requests of /v1/messages.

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
