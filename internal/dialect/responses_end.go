package dialect

import (
	"strconv"
	"time"
)

// texts splits the response's text and thinking among its items.
func texts(items []item, end End) [][]byte {
	out := make([][]byte, len(items))
	for i, it := range items {
		if it.said != nil {
			out[i] = it.said
			continue
		}
		from := &end.Text
		switch it.kind {
		case reasoningItem:
			from = &end.Thinking
		case otherItem:
			continue
		}
		n := min(it.text, len(*from))
		out[i], *from = (*from)[:n], (*from)[n:]
	}
	return out
}

func (t *responses) appendEnd(b []byte, end End) []byte {
	sequence := t.sequence
	items := t.items
	said := texts(items, end)
	for i := range items {
		if it := &items[i]; it.kind != otherItem {
			b = t.doneEvents(b, it, said[i], &sequence)
		}
	}
	status := "completed"
	if (t.author || t.tellsLimit) && end.Reason != "stop" {
		status = "incomplete"
	}
	b = t.openEvent(b, "response."+status, &sequence)
	b = appendMember(b, "response", nil)
	b = t.appendResponse(b, status, func(b []byte) []byte {
		b = append(b, '[')
		for i := range items {
			if items[i].isOpenCall() {
				continue
			}
			if b[len(b)-1] != '[' {
				b = append(b, ',')
			}
			b = appendItem(b, &items[i], said[i])
		}
		return append(b, ']')
	}, &end, "")
	if b = closeSSE(append(b, '}')); t.author && end.Prefill+end.Eval > 0 {
		b = addTimings(b, end.Usage)
	}
	return b
}

// doneEvents appends the closing events of an item that the client lacks.
func (t *responses) doneEvents(b []byte, it *item, text []byte, sequence *int) []byte {
	if it.sent&(textDone|itemDone) == 0 {
		kind := "response.output_text.done"
		if it.kind == reasoningItem {
			kind = "response.reasoning_summary_text.done"
			if it.plain {
				kind = "response.reasoning_text.done"
			}
		}
		b = t.ofItem(t.openEvent(b, kind, sequence), it, true)
		if it.kind == reasoningItem && !it.plain {
			b = append(b, `,"summary_index":0`...)
		}
		b = appendLogprobs(appendRaw(appendMember(b, "text", nil), text), it.kind, it.logprobs)
		b = closeSSE(append(b, '}'))
		if it.kind == reasoningItem {
			b = t.summaryPart(b, "response.reasoning_summary_part.done", it, text, sequence)
		}
	}
	if it.kind == messageItem && it.sent&(partDone|itemDone) == 0 {
		b = t.ofItem(t.openEvent(b, "response.content_part.done", sequence), it, true)
		b = closeSSE(append(appendPart(append(b, `,"part":`...), it, text), '}'))
	}
	if it.sent&itemDone == 0 {
		b = t.ofItem(t.openEvent(b, "response.output_item.done", sequence), it, false)
		b = closeSSE(append(appendItem(append(b, `,"item":`...), it, text), '}'))
	}
	return b
}

// appendResponse appends the response object of the first event with a new status and output, and with usage or an error.
func (t *responses) appendResponse(b []byte, status string, output func([]byte) []byte, end *End, fault string) []byte {
	values := map[string][]byte{"status": appendRaw(nil, []byte(status)), "output": output(nil)}
	if fault != "" {
		values["error"] = append(appendString([]byte(`{"code":"server_error","message":`), fault), '}')
	} else {
		usage := appendCount([]byte{'{'}, "input_tokens", int64(end.Prompt))
		usage = appendCount(append(usage, `,"input_tokens_details":{`...), "cached_tokens", int64(end.Cached))
		if t.author { // OpenAI's newer types require it
			usage = append(usage, `,"cache_write_tokens":0`...)
		}
		usage = appendCount(append(usage, '}'), "output_tokens", int64(end.Output))
		usage = appendCount(append(usage, `,"output_tokens_details":{"reasoning_tokens":0}`...),
			"total_tokens", int64(end.Prompt+end.Output))
		values["usage"] = append(usage, '}')
	}
	if status == "incomplete" {
		values["incomplete_details"] = []byte(`{"reason":"max_output_tokens"}`)
		if end.Reason == filtered {
			values["incomplete_details"] = []byte(`{"reason":"content_filter"}`)
		}
	}
	object := t.object
	if len(object) == 0 || object[0] != '{' {
		object = []byte(`{"object":"response"}`)
	}
	b = rewrite(b, object, func(b, key, v []byte) []byte {
		if string(key) == "completed_at" && fault == "" {
			return append(b, completedAt(end.CreatedAt, object)...)
		}
		if with, ok := values[string(key)]; ok {
			delete(values, string(key))
			return append(b, with...)
		}
		return append(b, v...)
	})
	b = b[:len(b)-1]
	for _, key := range [...]string{"status", "output", "error", "usage"} {
		if with, ok := values[key]; ok {
			b = appendMember(b, key, with)
		}
	}
	return append(b, '}')
}

// completedAt returns a record's time in seconds, as a raw number. Without one, it returns the response's created_at.
func completedAt(created, object []byte) []byte {
	if at, err := time.Parse(time.RFC3339Nano, string(created)); err == nil {
		return strconv.AppendInt(nil, at.Unix(), 10)
	}
	if at := member(object, "created_at"); at != nil {
		return at
	}
	return []byte("null")
}

func (t *responses) appendError(b []byte, _ int, message string) []byte {
	sequence := t.sequence
	if !t.begun {
		b = appendString(append(t.openEvent(b, "error", &sequence), `,"code":"server_error","message":`...), message)
		return closeSSE(append(b, `,"param":null}`...))
	}
	b = appendMember(t.openEvent(b, "response.failed", &sequence), "response", nil)
	b = t.appendResponse(b, "failed", func(b []byte) []byte { return append(b, "[]"...) }, nil, message)
	return closeSSE(append(b, '}'))
}
