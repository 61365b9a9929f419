package dialect

import "strings"

// This file writes the requests of /v1/chat/completions.

func (p *prompt) chatCompletionsRequest() tree {
	messages := []tree{}
	for _, t := range p.conversation() {
		messages = append(messages, openAIMessage(t))
	}
	request := tree{"messages": messages, "tools": p.functionList(), "thinking_budget_tokens": p.thinking.budget}
	p.writeOpenAIChoice(request)
	p.writeOpenAISettings(request)
	if p.continues { // else vLLM ends the last message and begins another
		request["continue_final_message"], request["add_generation_prompt"] = true, false
	}
	if p.format.schema != nil {
		request["response_format"] = tree{"type": "json_schema", "json_schema": p.format.openAI()}
	} else if p.format.field != "" {
		request["response_format"] = tree{"type": "json_object"}
	}
	// Some engines read the effort, and others only the arguments of the model's template.
	switch wish := p.thinking; {
	case wish.off:
		request["reasoning_effort"] = "none"
		request["chat_template_kwargs"] = tree{"enable_thinking": false, "thinking": false}
	case wish.effort != "":
		request["reasoning_effort"] = wish.effort
	case wish.on:
		request["chat_template_kwargs"] = tree{"enable_thinking": true, "thinking": true}
	}
	return request
}

func openAIMessage(t turn) tree {
	message := tree{"role": t.role, "content": textOf(t.told())}
	if hasMedia(t.content) {
		message["content"] = openAIParts(t.told())
	}
	if t.thinking != nil { // llama-server reads the first, newer vLLMs the second
		message["reasoning_content"], message["reasoning"] = textOf(t.thinking), textOf(t.thinking)
	}
	var calls []tree
	for _, c := range t.calls {
		calls = append(calls, tree{"id": c.id, "type": "function", "function": tree{"name": c.name, "arguments": c.argumentsText()}})
	}
	message["tool_calls"] = calls
	if t.role == toolRole {
		message["tool_call_id"] = t.callID
	}
	if t.role == toolRole && t.toolName != "" { // some templates name the tool in its result
		message["name"] = t.toolName
	}
	return message
}

func openAIParts(content []piece) (parts []tree) {
	for _, piece := range content {
		switch m := piece.media; {
		case m == nil:
			parts = append(parts, tree{"type": "text", "text": joined{piece.text}})
		case m.isAudio():
			audio := tree{"data": joined{m.data}, "format": strings.TrimPrefix(m.kind, "audio/")}
			parts = append(parts, tree{"type": "input_audio", "input_audio": audio})
		default:
			parts = append(parts, tree{"type": "image_url", "image_url": tree{"url": m.asURL()}})
		}
	}
	return parts
}
