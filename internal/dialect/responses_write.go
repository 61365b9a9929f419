package dialect

import (
	"bytes"
	"slices"
	"strconv"
)

// openEvent appends the members that all events have.
func (t *responses) openEvent(b []byte, kind string, sequence *int) []byte {
	b = appendRaw(append(openSSE(b, kind), `{"type":`...), []byte(kind))
	if t.numbered {
		b = appendCount(b, "sequence_number", int64(*sequence))
		*sequence++
	}
	return b
}

// ofItem appends the members that name an event's item.
func (t *responses) ofItem(b []byte, it *item, id bool) []byte {
	if t.indexed {
		b = appendCount(b, "output_index", int64(it.index))
	}
	if id {
		b = appendRaw(appendMember(b, "item_id", nil), it.id)
		if t.indexed && it.kind == messageItem {
			b = append(b, `,"content_index":0`...)
		}
	}
	return b
}

func (t *responses) appendText(b []byte, ev Event) []byte {
	sequence := t.sequence
	items := t.items
	say := func(kind itemKind, text []byte) {
		if len(text) == 0 {
			return
		}
		it := openItem(items, kind)
		if it == nil {
			b = t.closeItems(b, &sequence)
			added := t.newItem(kind, len(items))
			items = append(items[:len(items):len(items)], added)
			it = &added
			b = t.addedEvents(b, it, &sequence)
		}
		b = t.openEvent(b, deltaKind(it), &sequence)
		b = t.ofItem(b, it, true)
		if kind == reasoningItem && !it.plain {
			b = append(b, `,"summary_index":0`...)
		}
		b = appendRaw(appendMember(b, "delta", nil), text)
		if t.author && kind == messageItem {
			b = appendLogprobs(b, kind, concat(nil, ev.Logprobs))
		} else {
			b = appendLogprobs(b, kind, nil)
		}
		b = closeSSE(append(b, '}'))
	}
	say(reasoningItem, ev.Thinking)
	say(messageItem, ev.Text)
	return b
}

// closeItems closes the text and thinking items before a new item begins, because agents order items by when they end. Closing an item
// requires its text. If the text is not kept, all items are closed at the end of the response.
func (t *responses) closeItems(b []byte, sequence *int) []byte {
	if !t.author && !t.keeps {
		return b
	}
	for i := range t.items {
		if it := &t.items[i]; it.kind != otherItem {
			b = t.doneEvents(b, it, it.said, sequence)
		}
	}
	return b
}

// keepTexts gives each item its part of the text so far. From then on, the items keep their text.
func (t *responses) keepTexts(sofar End) {
	for i, text := range texts(t.items, sofar) {
		t.items[i].said = bytes.Clone(text)
	}
	t.keeps = true
}

// appendWholeItem appends the events of another response's finished item that is neither text nor thinking.
func (t *responses) appendWholeItem(b, raw []byte) []byte {
	sequence := t.sequence
	it := item{index: t.nextIndex()}
	_, it.id = itemOf(raw)
	b = t.closeItems(b, &sequence)
	c, isCall := itemCall(raw, it.index)
	b = appendMember(t.ofItem(t.openEvent(b, "response.output_item.added", &sequence), &it, false), "item", nil)
	b = rewrite(b, raw, func(b, key, v []byte) []byte {
		switch {
		case string(key) == "status":
			return append(b, `"in_progress"`...)
		case string(key) == "arguments" && isCall:
			return append(b, `""`...)
		}
		return appendCompact(b, v)
	})
	b = closeSSE(append(b, '}'))
	if isCall {
		b = t.ofItem(t.openEvent(b, functionWords.events+".delta", &sequence), &it, true)
		b = closeSSE(append(appendRaw(append(b, `,"delta":`...), c.Arguments), '}'))
		b = t.ofItem(t.openEvent(b, functionWords.events+".done", &sequence), &it, true)
		b = appendRaw(append(b, `,"name":`...), c.Name)
		b = closeSSE(append(appendRaw(append(b, `,"arguments":`...), c.Arguments), '}'))
	}
	b = t.ofItem(t.openEvent(b, "response.output_item.done", &sequence), &it, false)
	return closeSSE(append(appendCompact(append(b, `,"item":`...), raw), '}'))
}

// callWords are the names of the item, the events and the member for a call of a function, or of a tool that takes free text.
type callWords struct{ item, events, member string }

var (
	functionWords = callWords{"function_call", "response.function_call_arguments", "arguments"}
	customWords   = callWords{"custom_tool_call", "response.custom_tool_call_input", "input"}
)

func (t *responses) appendCall(b []byte, c callPiece) []byte {
	sequence, words := t.sequence, functionWords
	all := appendString(nil, string(c.object))
	if c.custom {
		words, all = customWords, member(c.object, "input")
		c.arguments = inside(all)
	}
	it := t.newItem(otherItem, len(t.items))
	if c.begins {
		b = t.closeItems(b, &sequence)
		b = t.ofItem(t.openEvent(b, "response.output_item.added", &sequence), &it, false)
		b = closeSSE(append(appendMember(openCallItem(b, &it, c, words, "in_progress"), words.member, []byte(`""`)), "}}"...))
	} else {
		it = t.items[slices.IndexFunc(t.items, item.isOpenCall)]
	}
	b = t.ofItem(t.openEvent(b, words.events+".delta", &sequence), &it, true)
	b = closeSSE(append(appendRaw(append(b, `,"delta":`...), c.arguments), '}'))
	if c.object == nil {
		return b
	}
	b = t.ofItem(t.openEvent(b, words.events+".done", &sequence), &it, true)
	b = closeSSE(append(appendMember(appendRaw(append(b, `,"name":`...), c.name), words.member, all), '}'))
	b = t.ofItem(t.openEvent(b, "response.output_item.done", &sequence), &it, false)
	return closeSSE(append(appendMember(openCallItem(b, &it, c, words, "completed"), words.member, all), "}}"...))
}

// openCallItem appends the member with the item of a call, up to its arguments.
func openCallItem(b []byte, it *item, c callPiece, words callWords, status string) []byte {
	b = appendRaw(append(b, `,"item":{"id":`...), it.id)
	b = appendString(append(b, `,"type":`...), words.item)
	b = appendString(append(b, `,"status":`...), status)
	b = appendRaw(append(b, `,"call_id":`...), c.id)
	if len(c.namespace) > 0 {
		b = appendRaw(append(b, `,"namespace":`...), c.namespace)
	}
	return appendRaw(append(b, `,"name":`...), c.name)
}

func deltaKind(it *item) string {
	switch {
	case it.kind == messageItem:
		return "response.output_text.delta"
	case it.plain:
		return "response.reasoning_text.delta"
	}
	return "response.reasoning_summary_text.delta"
}

// appendLogprobs appends the member that only text has. list has the raw elements.
func appendLogprobs(b []byte, kind itemKind, list []byte) []byte {
	if kind != messageItem {
		return b
	}
	return append(append(append(b, `,"logprobs":[`...), list...), ']')
}

// openItem returns the last item if it is of a kind and still open, else nil. Earlier items take no more text.
func openItem(items []item, kind itemKind) *item {
	if n := len(items); n > 0 && items[n-1].kind == kind && items[n-1].sent&(textDone|itemDone) == 0 {
		return &items[n-1]
	}
	return nil
}

// newItem returns a new item, whose id is made from the response's.
func (t *responses) newItem(kind itemKind, n int) item {
	prefix := [itemKinds]string{otherItem: "fc_", messageItem: "msg_", reasoningItem: "rs_"}[kind]
	id := append([]byte(prefix), bytes.TrimPrefix(inside(member(t.object, "id")), []byte("resp_"))...)
	id = strconv.AppendInt(append(id, '_'), int64(n), 10)
	return item{kind: kind, id: id, index: max(t.nextIndex(), n)}
}

// nextIndex returns the output_index of a new item.
func (t *responses) nextIndex() int {
	index := 0
	for _, it := range t.items {
		index = max(index, it.index+1)
	}
	return index
}

func (t *responses) addedEvents(b []byte, it *item, sequence *int) []byte {
	b = t.ofItem(t.openEvent(b, "response.output_item.added", sequence), it, false)
	b = appendRaw(append(b, `,"item":{"id":`...), it.id)
	if it.kind == reasoningItem {
		b = closeSSE(append(b, `,"type":"reasoning","summary":[]}}`...))
		return t.summaryPart(b, "response.reasoning_summary_part.added", it, nil, sequence)
	}
	b = closeSSE(append(b, `,"type":"message","status":"in_progress","role":"assistant","content":[]}}`...))
	b = t.ofItem(t.openEvent(b, "response.content_part.added", sequence), it, true)
	return closeSSE(append(appendPart(append(b, `,"part":`...), it, nil), '}'))
}

// summaryPart appends an event about the summary part, which holds the thinking. Ollama sends no such event, so it is written only if
// Tracker.author is set.
func (t *responses) summaryPart(b []byte, kind string, it *item, text []byte, sequence *int) []byte {
	if !t.author {
		return b
	}
	b = append(t.ofItem(t.openEvent(b, kind, sequence), it, true), `,"summary_index":0,"part":{"type":"summary_text","text":`...)
	return closeSSE(append(appendRaw(b, text), "}}"...))
}

// appendPart appends the content of an item with text.
func appendPart(b []byte, it *item, text []byte) []byte {
	b = append(appendRaw(append(b, `{"type":"output_text","text":`...), text), `,"annotations":[]`...)
	return append(appendLogprobs(b, messageItem, it.logprobs), '}')
}

// appendItem appends a finished item.
func appendItem(b []byte, it *item, text []byte) []byte {
	switch {
	case it.raw != nil:
		return append(b, it.raw...)
	case it.kind == messageItem:
		b = appendRaw(append(b, `{"id":`...), it.id)
		b = append(b, `,"type":"message","status":"completed","role":"assistant","content":[`...)
		return append(appendPart(b, it, text), `]}`...)
	}
	b = append(appendRaw(append(b, `{"id":`...), it.id), `,"type":"reasoning","summary":[`...)
	if it.plain {
		b = append(b, `],"content":[{"type":"reasoning_text","text":`...)
		return append(appendRaw(b, text), `}],"encrypted_content":""}`...)
	}
	b = append(appendRaw(append(b, `{"type":"summary_text","text":`...), text), `}],"encrypted_content":`...)
	return append(appendRaw(b, text), '}') // as Ollama does
}
