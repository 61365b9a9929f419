package dialect

import (
	"bytes"
	"slices"
	"strconv"
)

// This file writes the items of a stream of OpenAI's Responses API: thinking, text and tool calls. Writing must not change t.items or
// t.sequence, because the Tracker updates them when it follows the written events. So the writers count in a copy of the sequence number.

// openEvent begins an event with the members that all events have.
func (t *responsesCodec) openEvent(b []byte, kind string, sequence *int) []byte {
	b = openSSE(b, kind)
	b = append(b, `{"type":`...)
	b = appendQuoted(b, []byte(kind))
	if t.numbered {
		b = appendIntMember(b, "sequence_number", int64(*sequence))
		*sequence++
	}
	return b
}

// openItemEvent begins an event that adds or closes a whole item.
func (t *responsesCodec) openItemEvent(b []byte, kind string, it *item, sequence *int) []byte {
	b = t.openEvent(b, kind, sequence)
	if t.indexed {
		b = appendIntMember(b, "output_index", int64(it.index))
	}
	return b
}

// openContentEvent begins an event about the content of an item. Such an event also names the item's id.
func (t *responsesCodec) openContentEvent(b []byte, kind string, it *item, sequence *int) []byte {
	b = t.openItemEvent(b, kind, it, sequence)
	b = appendStringMember(b, "item_id", it.id)
	if t.indexed && it.kind == messageItem {
		b = append(b, `,"content_index":0`...)
	}
	return b
}

func (t *responsesCodec) appendText(b []byte, ev Event) []byte {
	sequence := t.sequence
	items := t.items
	write := func(kind itemKind, text []byte) {
		if len(text) == 0 {
			return
		}

		it := openItem(items, kind)
		if it == nil {
			b = t.closeItems(b, &sequence)
			added := t.newItem(kind, len(items))
			items = append(slices.Clip(items), added)
			it = &added
			b = t.appendAddedEvents(b, it, &sequence)
		}

		b = t.openContentEvent(b, deltaKind(it), it, &sequence)
		if kind == reasoningItem && !it.rawReasoning {
			b = append(b, `,"summary_index":0`...)
		}
		b = appendStringMember(b, "delta", text)
		if t.translated && kind == messageItem {
			b = appendLogprobs(b, kind, appendElements(nil, ev.Logprobs))
		} else {
			b = appendLogprobs(b, kind, nil)
		}
		b = closeEvent(b)
	}

	write(reasoningItem, ev.Thinking)
	write(messageItem, ev.Text)
	return b
}

// closeItems closes the text and thinking items before a new item begins, because agents order items by when they end. Closing an item
// requires its text. If the text is not kept, all items are closed at the end of the response.
func (t *responsesCodec) closeItems(b []byte, sequence *int) []byte {
	if !t.translated && !t.keepsText {
		return b
	}

	for i := range t.items {
		if it := &t.items[i]; it.kind != otherItem {
			b = t.appendDoneEvents(b, it, it.keptText, sequence)
		}
	}
	return b
}

// keepTexts gives each item its part of the text so far. From then on, the items keep their text.
func (t *responsesCodec) keepTexts(sofar End) {
	for i, text := range itemTexts(t.items, sofar) {
		t.items[i].keptText = bytes.Clone(text)
	}
	t.keepsText = true
}

// appendWholeItem appends the events of another response's finished item that is neither text nor thinking.
func (t *responsesCodec) appendWholeItem(b, raw []byte) []byte {
	sequence := t.sequence
	it := item{index: t.nextIndex()}
	_, it.id = itemOf(raw)
	b = t.closeItems(b, &sequence)

	// The item is first announced as unfinished, without its arguments.
	c, isCall := itemCall(raw, it.index)
	b = t.openItemEvent(b, "response.output_item.added", &it, &sequence)
	b = appendMember(b, "item", nil)
	b = rewriteObject(b, raw, func(b, key, v []byte) []byte {
		switch {
		case string(key) == "status":
			return append(b, `"in_progress"`...)
		case string(key) == "arguments" && isCall:
			return append(b, `""`...)
		}
		return appendCompact(b, v)
	})
	b = closeEvent(b)

	if isCall {
		b = t.openContentEvent(b, functionCallNames.events+".delta", &it, &sequence)
		b = appendStringMember(b, "delta", c.Arguments)
		b = closeEvent(b)

		b = t.openContentEvent(b, functionCallNames.events+".done", &it, &sequence)
		b = appendStringMember(b, "name", c.Name)
		b = appendStringMember(b, "arguments", c.Arguments)
		b = closeEvent(b)
	}

	b = t.openItemEvent(b, "response.output_item.done", &it, &sequence)
	b = append(b, `,"item":`...)
	b = appendCompact(b, raw)
	return closeEvent(b)
}

// callNames has the names that differ between the call of a function and the call of a custom tool, which takes free text.
type callNames struct {
	item   string // the type of the item
	events string // the prefix of the types of its events
	member string // the member that has the arguments
}

var (
	functionCallNames = callNames{"function_call", "response.function_call_arguments", "arguments"}
	customCallNames   = callNames{"custom_tool_call", "response.custom_tool_call_input", "input"}
)

// appendCall appends a piece of a tool call. The first piece also adds the item, and the last one closes it.
func (t *responsesCodec) appendCall(b []byte, c callPiece) []byte {
	sequence := t.sequence
	names := functionCallNames
	allArguments := appendString(nil, string(c.object))
	if c.custom {
		names = customCallNames
		allArguments = member(c.object, "input")
		c.arguments = escapedText(allArguments)
	}

	it := t.newItem(otherItem, len(t.items))
	if c.begins {
		b = t.closeItems(b, &sequence)
		b = t.openItemEvent(b, "response.output_item.added", &it, &sequence)
		b = openCallItem(b, &it, c, names, "in_progress")
		b = appendMember(b, names.member, []byte(`""`))
		b = closeSSE(append(b, "}}"...))
	} else {
		it = t.items[slices.IndexFunc(t.items, item.isOpenCall)]
	}

	b = t.openContentEvent(b, names.events+".delta", &it, &sequence)
	b = appendStringMember(b, "delta", c.arguments)
	b = closeEvent(b)
	if isLastPiece := c.object != nil; !isLastPiece {
		return b
	}

	b = t.openContentEvent(b, names.events+".done", &it, &sequence)
	b = appendStringMember(b, "name", c.name)
	b = appendMember(b, names.member, allArguments)
	b = closeEvent(b)

	b = t.openItemEvent(b, "response.output_item.done", &it, &sequence)
	b = openCallItem(b, &it, c, names, "completed")
	b = appendMember(b, names.member, allArguments)
	return closeSSE(append(b, "}}"...))
}

// openCallItem appends the member with the item of a call, up to its arguments.
func openCallItem(b []byte, it *item, c callPiece, names callNames, status string) []byte {
	b = appendQuoted(append(b, `,"item":{"id":`...), it.id)
	b = appendString(append(b, `,"type":`...), names.item)
	b = appendString(append(b, `,"status":`...), status)
	b = appendStringMember(b, "call_id", c.id)
	if len(c.namespace) > 0 {
		b = appendStringMember(b, "namespace", c.namespace)
	}
	return appendStringMember(b, "name", c.name)
}

func deltaKind(it *item) string {
	switch {
	case it.kind == messageItem:
		return "response.output_text.delta"
	case it.rawReasoning:
		return "response.reasoning_text.delta"
	}
	return "response.reasoning_summary_text.delta"
}

// appendLogprobs appends the member "logprobs", which only text items have. list has its comma-separated elements.
func appendLogprobs(b []byte, kind itemKind, list []byte) []byte {
	if kind != messageItem {
		return b
	}
	b = append(b, `,"logprobs":[`...)
	b = append(b, list...)
	return append(b, ']')
}

// openItem returns the last item if it is of a kind and still open, else nil. Earlier items take no more text.
func openItem(items []item, kind itemKind) *item {
	if n := len(items); n > 0 && items[n-1].kind == kind && items[n-1].sent&(textDone|itemDone) == 0 {
		return &items[n-1]
	}
	return nil
}

var itemIDPrefixes = [itemKinds]string{otherItem: "fc_", messageItem: "msg_", reasoningItem: "rs_"}

// newItem returns a new item for position n of the output. Its id is made from the response's id and n.
func (t *responsesCodec) newItem(kind itemKind, n int) item {
	responseID := escapedText(member(t.object, "id"))
	id := append([]byte(itemIDPrefixes[kind]), bytes.TrimPrefix(responseID, []byte("resp_"))...)
	id = strconv.AppendInt(append(id, '_'), int64(n), 10)
	return item{kind: kind, id: id, index: max(t.nextIndex(), n)}
}

// nextIndex returns the output_index of a new item.
func (t *responsesCodec) nextIndex() int {
	index := 0
	for _, it := range t.items {
		index = max(index, it.index+1)
	}
	return index
}

// appendAddedEvents appends the events that announce a new text or thinking item, and its only part.
func (t *responsesCodec) appendAddedEvents(b []byte, it *item, sequence *int) []byte {
	b = t.openItemEvent(b, "response.output_item.added", it, sequence)
	b = appendQuoted(append(b, `,"item":{"id":`...), it.id)
	if it.kind == reasoningItem {
		b = closeSSE(append(b, `,"type":"reasoning","summary":[]}}`...))
		return t.appendSummaryPart(b, "response.reasoning_summary_part.added", it, nil, sequence)
	}
	b = closeSSE(append(b, `,"type":"message","status":"in_progress","role":"assistant","content":[]}}`...))

	b = t.openContentEvent(b, "response.content_part.added", it, sequence)
	b = append(b, `,"part":`...)
	b = appendPart(b, it, nil)
	return closeEvent(b)
}

// appendSummaryPart appends an event about the summary part, which holds the thinking. Only a translated response gets it, because a
// resumed one imitates Ollama, which sends no such event.
func (t *responsesCodec) appendSummaryPart(b []byte, kind string, it *item, text []byte, sequence *int) []byte {
	if !t.translated {
		return b
	}

	b = t.openContentEvent(b, kind, it, sequence)
	b = append(b, `,"summary_index":0,"part":{"type":"summary_text","text":`...)
	b = appendQuoted(b, text)
	return closeSSE(append(b, "}}"...))
}

// appendPart appends the content of an item with text.
func appendPart(b []byte, it *item, text []byte) []byte {
	b = append(b, `{"type":"output_text","text":`...)
	b = appendQuoted(b, text)
	b = append(b, `,"annotations":[]`...)
	b = appendLogprobs(b, messageItem, it.logprobs)
	return append(b, '}')
}

// appendItem appends a finished item.
func appendItem(b []byte, it *item, text []byte) []byte {
	switch {
	case it.raw != nil:
		return append(b, it.raw...)
	case it.kind == messageItem:
		status := "completed"
		if it.isCutShort {
			status = "incomplete"
		}
		b = appendQuoted(append(b, `{"id":`...), it.id)
		b = appendString(append(b, `,"type":"message","status":`...), status)
		b = append(b, `,"role":"assistant","content":[`...)
		return append(appendPart(b, it, text), `]}`...)
	}

	b = appendQuoted(append(b, `{"id":`...), it.id)
	b = append(b, `,"type":"reasoning","summary":[`...)
	if it.rawReasoning {
		b = append(b, `],"content":[{"type":"reasoning_text","text":`...)
		return append(appendQuoted(b, text), `}],"encrypted_content":""}`...)
	}

	// Ollama repeats the thinking, unencrypted, in encrypted_content.
	b = append(b, `{"type":"summary_text","text":`...)
	b = appendQuoted(b, text)
	b = append(b, `}],"encrypted_content":`...)
	b = appendQuoted(b, text)
	return append(b, '}')
}
