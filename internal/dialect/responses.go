package dialect

import (
	"bytes"
	"slices"
)

// responsesCodec is the codec of OpenAI's Responses API. Such a response is a list of items (thinking, text and tool calls), each of which
// is added, filled by deltas and closed. This file reads the events, and remembers how far each item has come.
type responsesCodec struct {
	Tracker
	object        []byte // the raw response object of the first event
	openingEvents int    // how many opening events the client has (created, in_progress, queued)
	sequence      int    // the next sequence_number
	numbered      bool   // the events have a sequence_number
	indexed       bool   // the events have an output_index
	items         []item
	storage       [2]item // backing storage for the first items
	keepsText     bool    // the items keep their text, as they always do in a translated response
}

// item is an item of the response's output.
type item struct {
	kind         itemKind
	id           []byte     // escaped
	index        int        // output_index
	textLength   int        // length of its text or arguments, escaped
	sent         itemEvents // the events of the item that the stream has had
	rawReasoning bool       // its thinking is reasoning_text, not a summary
	isCutShort   bool       // the response has ended in the middle of the item
	raw          []byte     // the whole item, if it is neither text nor thinking

	// These are only kept in a translated response, or if keepsText is set.
	keptText []byte // its escaped text
	logprobs []byte // comma-separated JSON values
}

// isOpenCall reports whether the item is a tool call that is not complete.
func (it item) isOpenCall() bool { return it.kind == otherItem && it.raw == nil }

type itemKind uint8

const (
	otherItem itemKind = iota // usually a tool call
	messageItem
	reasoningItem
	itemKinds int = iota
)

// itemEvents is a set of the milestones of an item: the events that it has only once, unlike its deltas.
type itemEvents uint8

const (
	partAdded itemEvents = 1 << iota
	textDone
	partDone
	itemDone
)

// responseEvent is one event of OpenAI's Responses API, with raw values.
type responseEvent struct {
	kind, itemID, item, delta, response, fault, message []byte
	sequence, index                                     int
	numbered, indexed                                   bool
	logprobs, timings                                   []byte
}

func parseResponses(data []byte) (e responseEvent, ok bool) {
	for key, v := range validMembers(data) {
		switch string(key) {
		case "type":
			e.kind = escapedText(v)
		case "sequence_number":
			e.sequence = intValue(v)
			e.numbered = true
		case "output_index":
			e.index = intValue(v)
			e.indexed = true
		case "item_id":
			e.itemID = escapedText(v)
		case "item":
			e.item = v
		case "delta":
			e.delta = v
		case "response":
			e.response = v
		case "error":
			e.fault = v
		case "message":
			e.message = v
		case "logprobs":
			e.logprobs = v
		case "timings":
			e.timings = v
		}
	}
	return e, e.kind != nil || e.fault != nil
}

// milestone returns which of the itemEvents this event is, or 0 if it is none of them.
func (e *responseEvent) milestone() itemEvents {
	switch string(e.kind) {
	case "response.content_part.added", "response.reasoning_summary_part.added":
		return partAdded
	case "response.output_text.done", "response.reasoning_summary_text.done", "response.reasoning_text.done":
		return textDone
	case "response.content_part.done", "response.reasoning_summary_part.done":
		return partDone
	case "response.output_item.done":
		return itemDone
	}
	return 0
}

func (t *responsesCodec) follow(data []byte) (ev Event) {
	e, ok := parseResponses(data)
	if !ok {
		return Event{Garbage: true}
	}

	// An engine that numbers its events always gives its items an index too.
	t.numbered = t.numbered || e.numbered
	t.indexed = t.indexed || e.indexed || e.numbered

	switch string(e.kind) {
	case "response.created", "response.in_progress", "response.queued":
		t.openingEvents++
		if !t.begun {
			t.begun = true
			t.object = bytes.Clone(e.response)
		}
	case "response.output_item.added":
		t.addItem(&e, &ev)
	case "response.output_text.delta":
		ev.Text = escapedText(e.delta)
		if hasElements(e.logprobs) {
			ev.Logprobs = e.logprobs
		}
		if it := t.item(&e); it != nil {
			t.addText(it, ev.Text, ev.Logprobs)
		}
	case "response.refusal.delta":
		ev.Refusal = escapedText(e.delta)
		ev.Other = true
	case "response.reasoning_summary_text.delta", "response.reasoning_text.delta":
		ev.Thinking = escapedText(e.delta)
		if it := t.item(&e); it != nil {
			t.addText(it, ev.Thinking, nil)
			it.rawReasoning = string(e.kind) == "response.reasoning_text.delta"
		}
	case "response.function_call_arguments.delta":
		if it := t.item(&e); it != nil {
			it.textLength += len(escapedText(e.delta))
			t.addCall(&ev, Call{Index: it.index, Arguments: escapedText(e.delta)})
		}
		ev.Tool = true
	case "response.custom_tool_call_input.delta":
		ev.Tool = true
	case "response.function_call_arguments.done", "response.custom_tool_call_input.done":
		// Only the end of the item shows whether the call is whole.
		ev.Tool = true
	case "response.completed", "response.incomplete":
		readResponseEnd(e.response, &ev)
		ev.Failed = isAbort(ev.Reason)
		ev.Done = !ev.Failed
		if e.timings != nil {
			readTimings(e.timings, &ev)
		}
	case "response.failed", "error":
		ev.Failed = true
		ev.Message = e.failureMessage()
	default:
		// An error of llama-server has no type.
		if e.kind == nil {
			ev.Failed = true
			ev.Message = errorMessage(e.fault)
		}
		ev.Other = bytes.HasPrefix(e.kind, []byte("response."))
	}

	// The client does not get the engine's error, so that event uses up no sequence number.
	if e.numbered && !ev.Failed {
		t.sequence = e.sequence + 1
	}
	if milestone := e.milestone(); milestone != 0 {
		t.followMilestone(&e, milestone, &ev)
	}
	return ev
}

// failureMessage returns the message of an event that reports an error.
func (e *responseEvent) failureMessage() string {
	detail := e.fault
	if e.response != nil {
		detail = member(e.response, "error")
	}
	if len(detail) > 0 {
		return errorMessage(detail)
	}
	return Unescape(escapedText(e.message))
}

// addText adds text to an item.
func (t *responsesCodec) addText(it *item, text, logprobs []byte) {
	it.textLength += len(text)
	if t.translated || (t.keepsText && it.textLength <= maxKept) {
		it.keptText = append(it.keptText, text...)
		it.logprobs = appendElements(it.logprobs, logprobs)
	}
}

// forget undoes the last delta, whose text and thinking had these lengths.
func (t *responsesCodec) forget(text, thinking int) {
	if t.numbered {
		t.sequence--
	}
	if it := openItem(t.items, messageItem); it != nil {
		it.textLength -= text
	}
	if it := openItem(t.items, reasoningItem); it != nil {
		it.textLength -= thinking
	}
}

// complete returns false, because only the last event says that the model is done. An item may be followed by others.
func (*responsesCodec) complete() bool { return false }

func (t *responsesCodec) halfCall() bool { return slices.ContainsFunc(t.items, item.isOpenCall) }

func (t *responsesCodec) addItem(e *responseEvent, ev *Event) {
	if len(t.items) == maxBlocks {
		return
	}

	it := item{index: e.index}
	if !e.indexed {
		it.index = len(t.items)
	}
	it.kind, it.id = itemOf(e.item)
	it.id = bytes.Clone(it.id)

	ev.Tool = it.kind == otherItem
	if c, isCall := itemCall(e.item, it.index); isCall {
		t.addCall(ev, Call{Index: c.Index, ID: c.ID, Name: c.Name})
	} else if it.kind == otherItem {
		ev.Foreign = escapedText(member(e.item, "type"))
	}

	t.items = append(t.items, it)
	t.parts = len(t.items)
}

// itemCall reads an item that calls a function. It returns false for other items.
func itemCall(raw []byte, index int) (c Call, isCall bool) {
	if string(member(raw, "type")) != `"function_call"` {
		return c, false
	}
	c = Call{Index: index, ID: escapedText(member(raw, "call_id")), Last: true}
	c.readFunction(raw)
	return c, true
}

func itemOf(raw []byte) (kind itemKind, id []byte) {
	for key, v := range members(raw) {
		switch string(key) {
		case "type":
			switch string(escapedText(v)) {
			case "message":
				kind = messageItem
			case "reasoning":
				kind = reasoningItem
			}
		case "id":
			id = escapedText(v)
		}
	}
	return kind, id
}

// item returns the item of an event, nil if there is none.
func (t *responsesCodec) item(e *responseEvent) *item {
	id := e.itemID
	if id == nil && e.item != nil {
		_, id = itemOf(e.item)
	}

	items := t.items
	for i := len(items) - 1; i >= 0; i-- {
		matchesID := id != nil && bytes.Equal(items[i].id, id)
		matchesIndex := id == nil && e.indexed && items[i].index == e.index
		if matchesID || matchesIndex {
			return &items[i]
		}
	}
	return nil
}

// followMilestone records that the event's item has reached a milestone.
func (t *responsesCodec) followMilestone(e *responseEvent, milestone itemEvents, ev *Event) {
	it := t.item(e)
	if it == nil {
		return
	}
	it.sent |= milestone
	if it.kind != otherItem || milestone != itemDone {
		return
	}

	ev.Tool = true
	ev.item = e.item
	isWhole := !isIncomplete(e.item)
	if isWhole {
		it.raw = bytes.Clone(e.item)
		// Only a call for the client has a call_id. The engine runs other tools itself, and then continues.
		ev.ToolDone = member(e.item, "call_id") != nil
	}

	if c, isCall := itemCall(e.item, it.index); isCall {
		c.Last = isWhole
		// Arguments that came in deltas must not be reported twice.
		if it.textLength > 0 {
			c.Arguments = nil
			c.Object = nil
		}
		t.addCall(ev, c)
	}
}

// isIncomplete reports whether an item was cut short, by a limit or by a failure.
func isIncomplete(item []byte) bool { return string(member(item, "status")) == `"incomplete"` }

// readResponseEnd reads the finish reason and the usage from the response object of the last event.
func readResponseEnd(response []byte, ev *Event) {
	for key, v := range members(response) {
		switch string(key) {
		case "status":
			if ev.Reason == "" {
				ev.Reason = string(escapedText(v))
			}
		case "incomplete_details":
			if reason := escapedText(member(v, "reason")); reason != nil {
				ev.Reason = string(reason)
			}
		case "usage":
			readUsage(v, ev)
		}
	}
}
