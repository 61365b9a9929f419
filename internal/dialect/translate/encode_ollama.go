package translate

// This file writes the requests of /api/chat and /api/generate.

func (p *prompt) chatRequest() tree {
	messages := &array{}
	for _, t := range p.conversation() {
		messages.add(p.ollamaMessage(t))
	}
	request := p.ollamaRequest()
	request["messages"] = messages
	if p.choice.mode == noCall {
		return request
	}
	if p.choice.mode == mustCall {
		p.cannotSay(p.choice.field)
	}
	p.cannotSay(p.serial)
	for _, t := range p.tools {
		p.cannotSay(t.strict)
	}
	request["tools"] = p.functionList()
	return request
}

// generateRequest writes a request to complete a text. With a suffix it is not raw, because Ollama needs its template for
// fill-in-the-middle.
func (p *prompt) generateRequest() tree {
	request := p.ollamaRequest()
	request["prompt"], request["suffix"], request["raw"] = joined{p.text}, p.suffix, p.suffix == nil
	return request
}

// ollamaRequest returns the members that both routes have.
func (p *prompt) ollamaRequest() tree {
	options := tree{"num_predict": p.take("max_tokens")}
	p.move(options, "temperature", "top_p", "top_k", "min_p", "typical_p", "seed", "stop",
		"frequency_penalty", "presence_penalty", "repeat_penalty", "repeat_last_n")
	request := tree{"options": options}
	p.move(request, "logprobs", "top_logprobs")
	p.refuseSettings()
	if p.format.schema != nil {
		request["format"] = p.bareSchema()
	} else if p.format.field != "" {
		request["format"] = "json"
	}
	switch thinking := p.thinking; {
	case thinking.off:
		request["think"] = false
	case thinking.effort == "minimal":
		request["think"] = "low"
	case thinking.effort == "xhigh":
		request["think"] = "high"
	case thinking.effort != "":
		request["think"] = thinking.effort
	case thinking.on:
		request["think"] = true
	}
	p.dropBudget()
	return request
}

func (p *prompt) ollamaMessage(t turn) tree {
	message := tree{"role": t.role, "content": textOf(t.contentWithError())}
	var pictures []joined
	for _, piece := range t.content {
		if m := piece.media; m != nil && m.url != nil {
			p.refuseField(m.field, "is a URL, but that engine accepts only base64 image data")
		} else if m != nil {
			pictures = append(pictures, joined{m.data})
		}
	}
	if pictures != nil {
		message["images"] = pictures
	}
	if t.thinking != nil {
		message["thinking"] = textOf(t.thinking)
	}
	var calls []tree
	for i, c := range t.calls {
		calls = append(calls, tree{"id": c.id, "function": tree{"index": i, "name": c.name, "arguments": p.argumentsObject(c)}})
	}
	message["tool_calls"] = calls
	if t.role == toolRole {
		message["tool_call_id"], message["tool_name"] = t.callID, t.toolName
	}
	return message
}
