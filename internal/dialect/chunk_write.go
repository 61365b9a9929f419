package dialect

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"time"
)

// This file writes the chunks of OpenAI's chat completions and completions.

// appendStart chooses the members that all chunks will share. For a chat, it appends the chunk that names the role.
func (t *chunkCodec) appendStart(b []byte, s responseStart) []byte {
	idPrefix := "chatcmpl-"
	object := "chat.completion.chunk"
	if t.form == Completions {
		idPrefix = "cmpl-"
		object = "text_completion"
	}

	const format = `{"id":%q,"object":%q,"created":%d,"model":%s,"system_fingerprint":"fp_ollamamax"}`
	shared := fmt.Appendf(nil, format, idPrefix+randomID(responseIDLength), object, s.at.Unix(), appendString(nil, s.Model))
	t.begin(shared, &Event{})

	if t.form == Completions {
		return b
	}
	return t.appendChoice(b, []byte(`"role":"assistant","content":""`), "", nil)
}

// appendChunk appends a chunk whose list of choices is written by appendChoices. usage may be nil.
func (t *chunkCodec) appendChunk(b []byte, appendChoices func([]byte) []byte, usage []byte) []byte {
	b = append(openSSE(b, ""), '{')
	b = append(b, t.head...)
	b = appendChoices(appendMember(b, "choices", nil))

	if len(t.tail) > 0 {
		b = append(b, ',')
		b = append(b, t.tail...)
	}
	if usage != nil {
		b = appendMember(b, "usage", usage)
	}
	return closeEvent(b)
}

// appendChoice appends a chunk with one choice. For a chat, delta has the members of the delta object, without braces. For a
// completion, it is the escaped text.
func (t *chunkCodec) appendChoice(b, delta []byte, reason string, logprobs []byte) []byte {
	return t.appendChoiceWithUsage(b, delta, reason, logprobs, t.emptyUsage)
}

// appendChoiceWithUsage appends a chunk with one choice and usage.
func (t *chunkCodec) appendChoiceWithUsage(b, delta []byte, reason string, logprobs, usage []byte) []byte {
	return t.appendChunk(b, func(b []byte) []byte {
		if t.form == Completions {
			b = append(b, `[{"text":`...)
			b = appendQuoted(b, delta)
			b = append(b, `,"index":0`...)
		} else {
			b = append(b, `[{"index":0,"delta":{`...)
			b = append(b, delta...)
			b = append(b, '}')
		}

		b = append(b, `,"finish_reason":`...)
		if reason == "" {
			b = append(b, "null"...)
		} else {
			b = appendString(b, reason)
		}

		if logprobs != nil {
			// The /api routes have a bare list, which this format wraps in an object.
			if logprobs[0] == '[' {
				b = append(b, `,"logprobs":{"content":`...)
				b = append(b, logprobs...)
				b = append(b, '}')
			} else {
				b = appendMember(b, "logprobs", logprobs)
			}
		}
		return append(b, `}]`...)
	}, usage)
}

func (t *chunkCodec) appendText(b []byte, ev Event) []byte {
	if t.form == Completions {
		// A resumed response imitates Ollama, which writes no log probabilities here.
		if !t.translated {
			ev.Logprobs = nil
		}
		if len(ev.Text) > 0 || ev.Logprobs != nil {
			b = t.appendChoice(b, ev.Text, "", ev.Logprobs)
		}
		return b
	}

	// Only the first delta of a response names the role.
	roleSent := t.roleSent
	newDelta := func() []byte {
		if roleSent {
			return nil
		}
		roleSent = true
		return []byte(`"role":"assistant"`)
	}

	logprobs := ev.Logprobs
	if len(ev.Thinking) > 0 {
		key := cmp.Or(string(t.thinkingKey), "reasoning")

		// Ollama, which uses the key "reasoning", sends an empty content beside its thinking.
		delta := newDelta()
		if key == "reasoning" && len(ev.Text) == 0 {
			delta = append(appendDeltaKey(delta, "content"), `""`...)
		}
		delta = appendQuoted(appendDeltaKey(delta, key), ev.Thinking)
		b = t.appendChoice(b, delta, "", logprobs)
		logprobs = nil
	}

	if len(ev.Text) > 0 || logprobs != nil {
		delta := appendDeltaKey(newDelta(), "content")
		delta = appendQuoted(delta, ev.Text)
		b = t.appendChoice(b, delta, "", logprobs)
	}
	return b
}

func (t *chunkCodec) appendCall(b []byte, c callPiece) []byte {
	delta := appendIntMember([]byte(`"tool_calls":[{`), "index", int64(c.number))
	if c.begins {
		delta = appendStringMember(delta, "id", c.id)
		delta = appendQuoted(append(delta, `,"type":"function","function":{"name":`...), c.name)
	} else {
		delta = append(delta, `,"function":{`...)
	}
	delta = appendStringMember(delta, "arguments", c.arguments)
	return t.appendChoice(b, append(delta, "}}]"...), "", nil)
}

// appendDeltaKey appends the key of a further member to the members of a delta.
func appendDeltaKey(delta []byte, key string) []byte {
	if len(delta) > 0 {
		delta = append(delta, ',')
	}
	delta = append(delta, '"')
	delta = append(delta, key...)
	return append(delta, '"', ':')
}

func (t *chunkCodec) appendEnd(b []byte, end End) []byte {
	if t.form == ChatCompletions && !t.roleSent {
		b = t.appendChoice(b, []byte(`"role":"assistant","content":""`), "", nil)
	}

	usage := appendIntMember([]byte{'{'}, "prompt_tokens", int64(end.Prompt))
	usage = appendIntMember(usage, "completion_tokens", int64(end.Output))
	usage = appendIntMember(usage, "total_tokens", int64(end.Prompt+end.Output))
	if end.Cached > 0 {
		usage = append(usage, `,"prompt_tokens_details":{`...)
		usage = appendIntMember(usage, "cached_tokens", int64(end.Cached))
		usage = append(usage, '}')
	}
	usage = append(usage, '}')

	lacksUsage := end.hasCounts() && !t.usageSent
	if !t.finished {
		reason := cmp.Or(end.Reason, "stop")
		if reason == "stop" && t.calledTool {
			reason = "tool_calls"
		}

		// A completion with the id of a chat comes from a llama-server, which always sends the counts with the finish reason.
		finishUsage := t.emptyUsage
		if t.form == Completions && end.hasCounts() && bytes.HasPrefix(escapedText(t.id), []byte("chatcmpl-")) {
			finishUsage = usage
			lacksUsage = false
		}
		b = t.appendChoiceWithUsage(b, nil, reason, nil, finishUsage)

		// If the client has not asked for the usage, the gateway can learn the counts only from the timings.
		hasDurations := end.Prefill+end.Eval > 0
		if t.translated && (hasDurations || !t.wantsUsage) {
			b = addTimings(b, end.Usage)
		}
	}

	if t.wantsUsage && lacksUsage {
		b = t.appendChunk(b, func(b []byte) []byte { return append(b, "[]"...) }, usage)
	}
	return append(b, "data: [DONE]\n\n"...)
}

// addTimings adds counts and durations to the event at the end of b, as llama-server and Ollama do.
func addTimings(b []byte, u Usage) []byte {
	b = bytes.TrimSuffix(b, []byte("}\n\n"))

	b = append(b, `,"timings":{`...)
	b = appendIntMember(b, "cache_n", int64(u.Cached))
	b = appendIntMember(b, "prompt_n", int64(u.Prompt-u.Cached))
	b = appendIntMember(b, "predicted_n", int64(u.Output))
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
		perToken = ms / float64(tokens)
		perSecond = float64(tokens) / took.Seconds()
	}

	b = strconv.AppendFloat(appendMember(b, phase+"_ms", nil), ms, 'f', -1, 64)
	b = strconv.AppendFloat(appendMember(b, phase+"_per_token_ms", nil), perToken, 'f', -1, 64)
	return strconv.AppendFloat(appendMember(b, phase+"_per_second", nil), perSecond, 'f', -1, 64)
}

func (*chunkCodec) appendError(b []byte, status int, message string) []byte {
	return closeSSE(OpenAIDialect.AppendError(openSSE(b, ""), status, message, ""))
}

// classify returns what a chunk of a regenerated response would be in the client's response.
func (t *chunkCodec) classify(_ *Replay, _ []byte, ev Event) recordRole {
	switch {
	case ev.Reason != "":
		return sentOr(t.finished, closing)
	case ev.Tool || ev.Logprobs != nil || len(ev.Text)+len(ev.Thinking) > 0:
		return ordinary
	case ev.Prompt+ev.Output > 0:
		return sentOr(t.usageSent, closing)
	}

	// The chunk carries only the role.
	opened := t.roleSent || (t.begun && t.form == Completions)
	return sentOr(opened, opening)
}

// rewrite appends a chunk of a regenerated response with ev's text, and with the ids that the client knows. A callback that returns
// nil leaves its member out.
func (t *chunkCodec) rewrite(b, data []byte, ev Event, _ *Tracker) []byte {
	delta := func(b, key, v []byte) []byte {
		switch string(key) {
		case "role":
			if t.roleSent {
				return nil
			}
		case "content":
			if escapedText(v) != nil {
				return appendQuoted(b, ev.Text)
			}
		case "reasoning", "reasoning_content":
			if len(ev.Thinking) == 0 {
				return nil
			}
			return appendQuoted(b, ev.Thinking)
		}
		return append(b, v...)
	}

	choice := func(b, key, v []byte) []byte {
		switch string(key) {
		case "text":
			return appendQuoted(b, ev.Text)
		case "delta":
			if v[0] == '{' {
				return rewriteObject(b, v, delta)
			}
		case "logprobs":
			if ev.Logprobs == nil {
				return append(b, "null"...)
			}
		}
		return append(b, v...)
	}

	return rewriteObject(b, data, func(b, key, v []byte) []byte {
		switch string(key) {
		case "id":
			v = t.id
		case "created":
			v = t.created
		case "model":
			v = t.model
		case "system_fingerprint":
			v = t.fingerprint
		case "choices":
			if v[0] == '[' {
				return rewriteFirst(b, v, choice)
			}
		}

		if v == nil {
			return nil
		}
		return append(b, v...)
	})
}
