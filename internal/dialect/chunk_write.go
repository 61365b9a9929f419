package dialect

import (
	"bytes"
	"fmt"
	"strconv"
	"time"
)

func (t *chunks) appendStart(b []byte, s start) []byte {
	id, object := "chatcmpl-", "chat.completion.chunk"
	if t.form == Completions {
		id, object = "cmpl-", "text_completion"
	}
	const head = `{"id":%q,"object":%q,"created":%d,"model":%s,"system_fingerprint":"fp_ollamamax"}`
	t.begin(fmt.Appendf(nil, head, id+randomID(24), object, s.at.Unix(), appendString(nil, s.Model)), &Event{})
	if t.form == Completions {
		return b
	}
	return t.appendChoice(b, []byte(`"role":"assistant","content":""`), "", nil)
}

// appendChunk appends a chunk with the given choices.
func (t *chunks) appendChunk(b []byte, choices func([]byte) []byte, usage []byte) []byte {
	b = append(append(openSSE(b, ""), '{'), t.head...)
	b = choices(appendMember(b, "choices", nil))
	if len(t.tail) > 0 {
		b = append(append(b, ','), t.tail...)
	}
	if usage != nil {
		b = appendMember(b, "usage", usage)
	}
	return closeSSE(append(b, '}'))
}

// appendChoice appends a chunk with one choice.
func (t *chunks) appendChoice(b, delta []byte, reason string, logprobs []byte) []byte {
	return t.appendCounted(b, delta, reason, logprobs, t.emptyUsage)
}

// appendCounted appends a chunk with one choice and usage.
func (t *chunks) appendCounted(b, delta []byte, reason string, logprobs, usage []byte) []byte {
	return t.appendChunk(b, func(b []byte) []byte {
		if t.form == Completions {
			b = append(appendRaw(append(b, `[{"text":`...), delta), `,"index":0,"finish_reason":`...)
		} else {
			b = append(append(append(b, `[{"index":0,"delta":{`...), delta...), `},"finish_reason":`...)
		}
		if reason == "" {
			b = append(b, "null"...)
		} else {
			b = appendString(b, reason)
		}
		if logprobs != nil {
			if logprobs[0] == '[' { // from an /api route
				b = append(append(append(b, `,"logprobs":{"content":`...), logprobs...), '}')
			} else {
				b = append(append(b, `,"logprobs":`...), logprobs...)
			}
		}
		return append(b, `}]`...)
	}, usage)
}

func (t *chunks) appendText(b []byte, ev Event) []byte {
	if t.form == Completions {
		if !t.author {
			ev.Logprobs = nil // an Ollama writes none here
		}
		if len(ev.Text) > 0 || ev.Logprobs != nil {
			b = t.appendChoice(b, ev.Text, "", ev.Logprobs)
		}
		return b
	}
	role := t.roleSent
	delta := func() []byte {
		if role {
			return nil
		}
		role = true
		return []byte(`"role":"assistant"`)
	}
	logprobs := ev.Logprobs
	if len(ev.Thinking) > 0 {
		key := string(t.thinkingKey)
		if key == "" {
			key = "reasoning"
		}
		d := delta()
		if key == "reasoning" && len(ev.Text) == 0 { // as Ollama does
			d = append(appendDelta(d, "content"), `""`...)
		}
		b = t.appendChoice(b, appendRaw(appendDelta(d, key), ev.Thinking), "", logprobs)
		logprobs = nil
	}
	if len(ev.Text) > 0 || logprobs != nil {
		b = t.appendChoice(b, appendRaw(appendDelta(delta(), "content"), ev.Text), "", logprobs)
	}
	return b
}

func (t *chunks) appendCall(b []byte, c callPiece) []byte {
	delta := appendCount([]byte(`"tool_calls":[{`), "index", int64(c.number))
	if c.begins {
		delta = appendRaw(append(delta, `,"id":`...), c.id)
		delta = appendRaw(append(delta, `,"type":"function","function":{"name":`...), c.name)
	} else {
		delta = append(delta, `,"function":{`...)
	}
	delta = appendRaw(appendMember(delta, "arguments", nil), c.arguments)
	return t.appendChoice(b, append(delta, "}}]"...), "", nil)
}

func appendDelta(d []byte, key string) []byte {
	if len(d) > 0 {
		d = append(d, ',')
	}
	return append(append(append(d, '"'), key...), '"', ':')
}

func (t *chunks) appendEnd(b []byte, end End) []byte {
	if t.form == ChatCompletions && !t.roleSent {
		b = t.appendChoice(b, []byte(`"role":"assistant","content":""`), "", nil)
	}
	usage := appendCount([]byte{'{'}, "prompt_tokens", int64(end.Prompt))
	usage = appendCount(usage, "completion_tokens", int64(end.Output))
	usage = appendCount(usage, "total_tokens", int64(end.Prompt+end.Output))
	if end.Cached > 0 {
		usage = append(appendCount(append(usage, `,"prompt_tokens_details":{`...), "cached_tokens", int64(end.Cached)), '}')
	}
	usage = append(usage, '}')
	counted := t.usageSent
	if !t.finished {
		reason := end.Reason
		if reason == "" {
			reason = "stop"
		}
		if reason == "stop" && t.calledTool {
			reason = "tool_calls"
		}
		with := t.emptyUsage
		// Such an id comes from a llama-server, which always sends the counts.
		if t.form == Completions && bytes.HasPrefix(inside(t.id), []byte("chatcmpl-")) {
			with, counted = usage, true
		}
		b = t.appendCounted(b, nil, reason, nil, with)
		if t.author && (end.Prefill+end.Eval > 0 || !t.usage) { // without usage, only these tell the gateway the counts
			b = addTimings(b, end.Usage)
		}
	}
	if t.usage && !counted {
		b = t.appendChunk(b, func(b []byte) []byte { return append(b, "[]"...) }, usage)
	}
	return append(b, "data: [DONE]\n\n"...)
}

// addTimings adds counts and durations to the event at the end of b, as llama-server and Ollama do.
func addTimings(b []byte, u Usage) []byte {
	b = append(bytes.TrimSuffix(b, []byte("}\n\n")), `,"timings":{`...)
	b = appendCount(appendCount(b, "cache_n", int64(u.Cached)), "prompt_n", int64(u.Prompt-u.Cached))
	b = appendCount(b, "predicted_n", int64(u.Output))
	if u.Prefill+u.Eval > 0 {
		b = appendSpeed(b, "prompt", u.Prompt-u.Cached, u.Prefill)
		b = appendSpeed(b, "predicted", u.Output, u.Eval)
	}
	return closeSSE(append(b, "}}"...))
}

// appendSpeed appends the duration and the rates of one phase. A rate that is not defined is 0.
func appendSpeed(b []byte, phase string, tokens int, took time.Duration) []byte {
	ms := float64(took) / float64(time.Millisecond)
	var perToken, perSecond float64
	if tokens > 0 && took > 0 {
		perToken, perSecond = ms/float64(tokens), float64(tokens)/took.Seconds()
	}
	b = strconv.AppendFloat(appendMember(b, phase+"_ms", nil), ms, 'f', -1, 64)
	b = strconv.AppendFloat(appendMember(b, phase+"_per_token_ms", nil), perToken, 'f', -1, 64)
	return strconv.AppendFloat(appendMember(b, phase+"_per_second", nil), perSecond, 'f', -1, 64)
}

func (*chunks) appendError(b []byte, status int, message string) []byte {
	return closeSSE(OpenAIDialect.AppendError(openSSE(b, ""), status, message, ""))
}

func (t *chunks) part(_ *Replay, _ []byte, ev Event) part {
	switch {
	case ev.Reason != "":
		return sentOr(t.finished, closing)
	case ev.Tool || ev.Logprobs != nil || len(ev.Text)+len(ev.Thinking) > 0:
		return plain
	case ev.Prompt+ev.Output > 0:
		return sentOr(t.usageSent, closing)
	}
	return sentOr(t.roleSent || (t.begun && t.form == Completions), opening) // the chunk carries only the role
}

func (t *chunks) rewrite(b, data []byte, ev Event, _ *Tracker) []byte {
	delta := func(b, key, v []byte) []byte {
		switch string(key) {
		case "role":
			if t.roleSent {
				return nil
			}
		case "content":
			if inside(v) != nil {
				return appendRaw(b, ev.Text)
			}
		case "reasoning", "reasoning_content":
			if len(ev.Thinking) == 0 {
				return nil
			}
			return appendRaw(b, ev.Thinking)
		}
		return append(b, v...)
	}
	choice := func(b, key, v []byte) []byte {
		switch string(key) {
		case "text":
			return appendRaw(b, ev.Text)
		case "delta":
			if v[0] == '{' {
				return rewrite(b, v, delta)
			}
		case "logprobs":
			if ev.Logprobs == nil {
				return append(b, "null"...)
			}
		}
		return append(b, v...)
	}
	return rewrite(b, data, func(b, key, v []byte) []byte {
		with := v
		switch string(key) {
		case "id":
			with = t.id
		case "created":
			with = t.created
		case "model":
			with = t.model
		case "system_fingerprint":
			with = t.fingerprint
		case "choices":
			if v[0] == '[' {
				return rewriteFirst(b, v, choice)
			}
		}
		if with == nil {
			return nil
		}
		return append(b, with...)
	})
}
