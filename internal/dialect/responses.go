package dialect

import (
	"bytes"
	"slices"
)

// responses is the codec of OpenAI's Responses API.
type responses struct {
	Tracker
	object   []byte // the raw response object of the first event
	events   int    // how many opening events the client has (created, in_progress, queued)
	sequence int    // the next sequence_number
	numbered bool   // the events have a sequence_number
	indexed  bool   // the events have an output_index
	items    []item
	storage  [2]item // backing storage for the first items
	keeps    bool    // the items keep their text, as they always do if Tracker.author is set
	// tellsLimit says that the response gets the status "incomplete" if its resumed part reaches the token limit. It is false if that
	// part comes from /api/generate, because Ollama 0.40.4 reports every response as completed.
	tellsLimit bool
}

// item is an item of the response's output.
type item struct {
	kind  itemKind
	id    []byte // escaped
	index int    // output_index
	text  int    // length of its text or arguments, escaped
	sent  itemEvents
	plain bool   // its thinking is reasoning_text, not a summary
	raw   []byte // the whole item, if it is neither text nor thinking

	said, logprobs []byte // its escaped text, and raw list elements; kept only if author or keeps is set
}

// isOpenCall reports whether the item is a tool call that is not complete.
func (it item) isOpenCall() bool { return it.kind == otherItem && it.raw == nil }

type itemKind uint8

const (
	otherItem itemKind = iota
	messageItem
	reasoningItem
	itemKinds int = iota
)

// itemEvents are the events that each item has once.
type itemEvents uint8

const (
	partAdded itemEvents = 1 << iota
	textDone
	partDone
	itemDone
)

// responseEvent is one event of OpenAI's Responses API, with raw values.
type responseEvent struct {
	kind, itemID, item, delta, text, response, fault, message []byte
	sequence, index                                           int
	numbered, indexed                                         bool
	logprobs, timings                                         []byte
}

func parseResponses(data []byte) (e responseEvent, ok bool) {
	m := object{data: data}
	for key, v := range m.members {
		switch string(key) {
		case "type":
			e.kind = inside(v)
		case "sequence_number":
			e.sequence, e.numbered = whole(v), true
		case "output_index":
			e.index, e.indexed = whole(v), true
		case "item_id":
			e.itemID = inside(v)
		case "item":
			e.item = v
		case "delta":
			e.delta = v
		case "text":
			e.text = v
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
	return e, !m.bad && (e.kind != nil || e.fault != nil)
}

// once returns which of the itemEvents this event is, or 0 if it is none of them.
func (e *responseEvent) once() itemEvents {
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

func (t *responses) follow(data []byte) (ev Event) {
	e, ok := parseResponses(data)
	if !ok {
		return Event{Garbage: true}
	}
	if e.numbered {
		t.numbered = true
	}
	t.indexed = t.indexed || e.indexed || e.numbered // numbered events always have the index of their item
	switch string(e.kind) {
	case "response.created", "response.in_progress", "response.queued":
		t.events++
		if !t.begun {
			t.begun = true
			t.object = bytes.Clone(e.response)
		}
	case "response.output_item.added":
		t.addItem(&e, &ev)
	case "response.output_text.delta":
		ev.Text = inside(e.delta)
		if filled(e.logprobs) {
			ev.Logprobs = e.logprobs
		}
		if it := t.item(&e); it != nil {
			t.grow(it, ev.Text, ev.Logprobs)
		}
	case "response.refusal.delta":
		ev.Refusal, ev.Other = inside(e.delta), true
	case "response.reasoning_summary_text.delta", "response.reasoning_text.delta":
		ev.Thinking = inside(e.delta)
		if it := t.item(&e); it != nil {
			t.grow(it, ev.Thinking, nil)
			it.plain = string(e.kind) == "response.reasoning_text.delta"
		}
	case "response.function_call_arguments.delta":
		if it := t.item(&e); it != nil {
			it.text += len(inside(e.delta))
			t.addCall(&ev, Call{Index: it.index, Arguments: inside(e.delta)})
		}
		ev.Tool = true
	case "response.custom_tool_call_input.delta":
		ev.Tool = true
	case "response.function_call_arguments.done", "response.custom_tool_call_input.done":
		ev.Tool = true // only the item's end tells whether the call is whole
	case "response.completed", "response.incomplete":
		responseEnd(e.response, &ev)
		ev.Failed = isAbort(ev.Reason)
		ev.Done = !ev.Failed
		if e.timings != nil {
			chunkTimings(e.timings, &ev)
		}
	case "response.failed", "error":
		ev.Failed = true
		fault := e.fault
		if e.response != nil {
			fault = member(e.response, "error")
		}
		if len(fault) > 0 {
			ev.Message = errorMessage(fault)
		} else {
			ev.Message = Unescape(inside(e.message))
		}
	default:
		if e.kind == nil { // a llama-server's error has no type
			ev.Failed, ev.Message = true, errorMessage(e.fault)
		}
		ev.Other = bytes.HasPrefix(e.kind, []byte("response."))
	}
	if e.numbered && !ev.Failed { // the client does not get the engine's error
		t.sequence = e.sequence + 1
	}
	if which := e.once(); which != 0 {
		t.itemEvent(&e, which, &ev)
	}
	return ev
}

// grow adds text to an item.
func (t *responses) grow(it *item, text, logprobs []byte) {
	it.text += len(text)
	if t.author || (t.keeps && it.text <= maxKept) {
		it.said, it.logprobs = append(it.said, text...), concat(it.logprobs, logprobs)
	}
}

func (t *responses) forget(text, thinking int) {
	if t.numbered {
		t.sequence--
	}
	if it := openItem(t.items, messageItem); it != nil {
		it.text -= text
	}
	if it := openItem(t.items, reasoningItem); it != nil {
		it.text -= thinking
	}
}

// complete returns false while a tool call is unfinished.
func (t *responses) complete() bool { return !t.halfCall() }

func (t *responses) halfCall() bool { return slices.ContainsFunc(t.items, item.isOpenCall) }

func (t *responses) addItem(e *responseEvent, ev *Event) {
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
		ev.Foreign = inside(member(e.item, "type"))
	}
	t.items = append(t.items, it)
	t.parts, t.finished = len(t.items), false
}

// itemCall reads an item that calls a function. It returns false for other items.
func itemCall(raw []byte, index int) (c Call, isCall bool) {
	if string(member(raw, "type")) != `"function_call"` {
		return c, false
	}
	c = Call{Index: index, ID: inside(member(raw, "call_id")), Last: true}
	c.readFunction(raw)
	return c, true
}

func itemOf(raw []byte) (kind itemKind, id []byte) {
	for key, v := range members(raw) {
		switch string(key) {
		case "type":
			switch string(inside(v)) {
			case "message":
				kind = messageItem
			case "reasoning":
				kind = reasoningItem
			}
		case "id":
			id = inside(v)
		}
	}
	return kind, id
}

// item returns the item of an event, nil if there is none.
func (t *responses) item(e *responseEvent) *item {
	id := e.itemID
	if id == nil && e.item != nil {
		_, id = itemOf(e.item)
	}
	items := t.items
	for i := len(items) - 1; i >= 0; i-- {
		if (id != nil && bytes.Equal(items[i].id, id)) || (id == nil && e.indexed && items[i].index == e.index) {
			return &items[i]
		}
	}
	return nil
}

func (t *responses) itemEvent(e *responseEvent, which itemEvents, ev *Event) {
	it := t.item(e)
	if it == nil {
		return
	}
	it.sent |= which
	switch {
	case it.kind == otherItem && which == itemDone:
		ev.Tool, ev.item = true, e.item
		isWhole := !isIncomplete(e.item)
		if isWhole {
			it.raw = bytes.Clone(e.item)
			ev.ToolDone = member(e.item, "call_id") != nil // the engine runs other tools itself, and goes on
		}
		if c, isCall := itemCall(e.item, it.index); isCall {
			c.Last = isWhole
			if it.text > 0 { // the arguments came in pieces
				c.Arguments, c.Object = nil, nil
			}
			t.addCall(ev, c)
		}
	case it.kind == messageItem && which == textDone && !filled(member(t.object, "tools")):
		t.finished = true // with tools, a call may follow
	}
}

// isIncomplete reports whether an item was cut short, by a limit or by a failure.
func isIncomplete(item []byte) bool { return string(member(item, "status")) == `"incomplete"` }

// responseEnd reads the finish reason and the usage from the response object of the last event.
func responseEnd(response []byte, ev *Event) {
	for key, v := range members(response) {
		switch string(key) {
		case "status":
			if ev.Reason == "" {
				ev.Reason = string(inside(v))
			}
		case "incomplete_details":
			if reason := inside(member(v, "reason")); reason != nil {
				ev.Reason = string(reason)
			}
		case "usage":
			chunkUsage(v, ev)
		}
	}
}
