package dialect

import "github.com/ollamamax/ollamamax/internal/rawjson"

// This file reads the requests of /api/chat and /api/generate.

func (r *reading) chatRequest(body rawjson.Value) {
	r.stream = true
	for name, v := range r.fields(body) {
		switch name {
		case "messages":
			for message := range r.list(v) {
				r.ollamaMessage(message)
			}
		case "tools":
			r.functions(v)
		default:
			r.ollamaMember(name, v)
		}
	}
	r.continues = r.endsWithAssistant()
}

func (r *reading) generateRequest(body rawjson.Value) {
	r.stream = true
	var pictures []piece
	for name, v := range r.fields(body) {
		switch name {
		case "prompt":
			r.text = r.string(v)
		case "system":
			r.system = appendPiece(nil, r.string(v))
		case "images":
			pictures = r.ollamaPictures(v)
		case "raw":
			r.completes = r.bool(v) || r.completes
		case "suffix":
			if len(r.string(v)) > 0 {
				r.suffix, r.completes = v, true
			}
		default:
			r.ollamaMember(name, v)
		}
	}
	switch {
	case !r.completes:
		r.addTurn(turn{role: userRole, content: appendPiece(pictures, r.text)})
	case len(pictures) > 0:
		r.refuseField("images", "cannot be translated together with raw or a suffix")
	case len(r.system) > 0:
		r.refuseField("system", "cannot be translated together with raw or a suffix")
	}
}

// ollamaMember reads a member that both routes have.
func (r *reading) ollamaMember(name string, v rawjson.Value) {
	switch name {
	case "model":
	case "stream":
		r.stream = r.bool(v)
	case "think":
		r.think(v)
	case "format":
		r.ollamaFormat(v)
	case "logprobs", "top_logprobs":
		r.logprobs(name, v)
	case "_debug_render_only":
		r.onlyFalse(v)
	case "options":
		for name, v := range r.fields(v) {
			if name == "tfs_z" || name == "penalize_newline" { // older clients send them, and no Ollama reads them any more
				r.dropField(name)
			} else {
				r.setting(name, v)
			}
		}
	case "max_tokens", "seed", "stop", "stream_options", "system": // clients put these here by mistake, and an Ollama ignores them
		r.dropField(name)
	default:
		if samplers[name] { // as above
			r.dropField(name)
		} else {
			r.other(name, v)
		}
	}
}

func (r *reading) ollamaFormat(v rawjson.Value) {
	switch {
	case string(v) == `""`:
	case v.Inside().Is("json"):
		r.format = answerFormat{field: r.field()}
	default:
		r.format = answerFormat{field: r.field(), schema: r.schema(v)}
	}
}

func (r *reading) ollamaMessage(message rawjson.Value) {
	var t turn
	var text rawjson.Escaped
	for name, v := range r.fields(message) {
		switch name {
		case "role":
			t.role = r.role(v)
		case "content":
			text = r.string(v)
		case "thinking":
			t.thinking = appendPiece(nil, r.string(v))
		case "images":
			t.content = r.ollamaPictures(v)
		case "tool_calls":
			r.functionCalls(&t, v)
		case "tool_name", "name": // Ollama's own examples once had "name"
			t.toolName = r.name(v)
		case "tool_call_id":
			t.callID = r.name(v)
		default:
			r.other(name, v)
		}
	}
	if t.toolName != "" && t.role != toolRole {
		r.dropField("name") // an Ollama does not read it either
	}
	t.content = appendPiece(t.content, text) // an Ollama puts the pictures first
	r.addTurn(t)
}

func (r *reading) ollamaPictures(list rawjson.Value) (pictures []piece) {
	for data := range r.list(list) {
		pictures = append(pictures, r.embedded("", r.string(data)))
	}
	return pictures
}
