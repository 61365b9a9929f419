package dialect

import (
	"strconv"
	"time"
)

// This file writes the events that end a stream of OpenAI's Responses API. They repeat the text of each item of the output.

// itemTexts returns the text of each item. An item that has kept only the length of its text gets that many bytes of end's text or
// thinking.
func itemTexts(items []item, end End) [][]byte {
	out := make([][]byte, len(items))
	for i, it := range items {
		if it.keptText != nil {
			out[i] = it.keptText
			continue
		}

		from := &end.Text
		switch it.kind {
		case reasoningItem:
			from = &end.Thinking
		case otherItem:
			continue
		}
		n := min(it.textLength, len(*from))
		out[i] = (*from)[:n]
		*from = (*from)[n:]
	}
	return out
}

// appendEnd closes the open text and thinking items, and appends the last event, which has the whole response.
func (t *responsesCodec) appendEnd(b []byte, end End) []byte {
	status := "completed"
	isCutShort := end.Reason != "" && end.Reason != "stop"
	if isCutShort {
		status = "incomplete"
	}

	sequence := t.sequence
	items := t.items
	contents := itemTexts(items, end)
	for i := range items {
		if it := &items[i]; it.kind != otherItem {
			it.isCutShort = isCutShort && it.sent&itemDone == 0
			b = t.appendDoneEvents(b, it, contents[i], &sequence)
		}
	}

	appendOutput := func(b []byte) []byte {
		b = append(b, '[')
		for i := range items {
			if !items[i].isOpenCall() {
				b = appendItem(appendComma(b), &items[i], contents[i])
			}
		}
		return append(b, ']')
	}

	b = t.openEvent(b, "response."+status, &sequence)
	b = appendMember(b, "response", nil)
	b = t.appendResponse(b, status, appendOutput, &end, "")
	b = closeEvent(b)
	if t.translated && end.Prefill+end.Eval > 0 {
		b = addTimings(b, end.Usage)
	}
	return b
}

// appendDoneEvents appends those closing events of an item that the client does not have yet.
func (t *responsesCodec) appendDoneEvents(b []byte, it *item, text []byte, sequence *int) []byte {
	if it.sent&(textDone|itemDone) == 0 {
		kind := "response.output_text.done"
		if it.kind == reasoningItem {
			kind = "response.reasoning_summary_text.done"
			if it.rawReasoning {
				kind = "response.reasoning_text.done"
			}
		}

		b = t.openContentEvent(b, kind, it, sequence)
		if it.kind == reasoningItem && !it.rawReasoning {
			b = append(b, `,"summary_index":0`...)
		}
		b = appendStringMember(b, "text", text)
		b = appendLogprobs(b, it.kind, it.logprobs)
		b = closeEvent(b)

		if it.kind == reasoningItem {
			b = t.appendSummaryPart(b, "response.reasoning_summary_part.done", it, text, sequence)
		}
	}

	if it.kind == messageItem && it.sent&(partDone|itemDone) == 0 {
		b = t.openContentEvent(b, "response.content_part.done", it, sequence)
		b = append(b, `,"part":`...)
		b = appendPart(b, it, text)
		b = closeEvent(b)
	}

	if it.sent&itemDone == 0 {
		b = t.openItemEvent(b, "response.output_item.done", it, sequence)
		b = append(b, `,"item":`...)
		b = appendItem(b, it, text)
		b = closeEvent(b)
	}
	return b
}

// appendResponse appends the response object of the first event with a new status and output, and with usage or an error.
func (t *responsesCodec) appendResponse(b []byte, status string, output func([]byte) []byte, end *End, fault string) []byte {
	values := map[string][]byte{
		"status": appendQuoted(nil, []byte(status)),
		"output": output(nil),
	}
	if end == nil {
		detail := appendString([]byte(`{"code":"server_error","message":`), fault)
		values["error"] = append(detail, '}')
	} else if end.hasCounts() {
		values["usage"] = t.usageObject(end.Usage)
	}

	if status == "incomplete" {
		values["incomplete_details"] = []byte(`{"reason":"max_output_tokens"}`)
		if end.Reason == reasonFiltered {
			values["incomplete_details"] = []byte(`{"reason":"content_filter"}`)
		}
	}

	object := t.object
	if len(object) == 0 || object[0] != '{' {
		object = []byte(`{"object":"response"}`)
	}
	b = rewriteObject(b, object, func(b, key, v []byte) []byte {
		if string(key) == "completed_at" && status == "completed" {
			return append(b, completedAt(end.CreatedAt, object)...)
		}
		if value, ok := values[string(key)]; ok {
			delete(values, string(key))
			return append(b, value...)
		}
		return append(b, v...)
	})

	// The object is opened again for the values that the first event had no member for.
	b = b[:len(b)-1]
	for _, key := range [...]string{"status", "output", "error", "usage"} {
		if value, ok := values[key]; ok {
			b = appendMember(b, key, value)
		}
	}
	return append(b, '}')
}

// usageObject returns the token counts as JSON.
func (t *responsesCodec) usageObject(u Usage) []byte {
	b := appendIntMember([]byte{'{'}, "input_tokens", int64(u.Prompt))
	b = append(b, `,"input_tokens_details":{`...)
	b = appendIntMember(b, "cached_tokens", int64(u.Cached))
	if t.translated {
		// OpenAI's newer types require this member.
		b = append(b, `,"cache_write_tokens":0`...)
	}
	b = append(b, '}')

	b = appendIntMember(b, "output_tokens", int64(u.Output))
	b = append(b, `,"output_tokens_details":{"reasoning_tokens":0}`...)
	b = appendIntMember(b, "total_tokens", int64(u.Prompt+u.Output))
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

func (t *responsesCodec) appendError(b []byte, _ int, message string) []byte {
	sequence := t.sequence
	if !t.begun {
		b = t.openEvent(b, "error", &sequence)
		b = append(b, `,"code":"server_error","message":`...)
		b = appendString(b, message)
		return closeSSE(append(b, `,"param":null}`...))
	}

	noOutput := func(b []byte) []byte { return append(b, "[]"...) }
	b = t.openEvent(b, "response.failed", &sequence)
	b = appendMember(b, "response", nil)
	b = t.appendResponse(b, "failed", noOutput, nil, message)
	return closeEvent(b)
}
