package dialect

import (
	"strconv"
)

func (t *responses) part(r *Replay, data []byte, _ Event) part {
	other := r.other.codec.(*responses)
	e, _ := parseResponses(data)
	switch string(e.kind) {
	case "response.created", "response.in_progress", "response.queued":
		return sentOr(other.events <= t.events, opening)
	}
	theirs := other.item(&e)
	if theirs == nil {
		return plain
	}
	mine := t.counterpart(other, theirs)
	which := e.once()
	switch {
	case string(e.kind) == "response.output_item.added":
		if mine == nil && !r.CaughtUp() {
			return impossible
		}
		return sentOr(mine != nil, opening)
	case mine == nil:
		return impossible
	case which == 0:
		return sentOr(mine.sent&(textDone|itemDone) != 0, plain)
	case which == partAdded:
		return sentOr(mine.sent&(partAdded|itemDone) != 0, opening)
	}
	early := !r.CaughtUp() && mine.kind == reasoningItem && r.thinking.all()
	return sentOr(mine.sent&(which|itemDone) != 0 || early, closing)
}

// counterpart maps an item of the other response to the client's item of the same kind and position. It returns nil if the client has
// none yet.
func (t *responses) counterpart(other *responses, of *item) *item {
	nth := 0
	for i := range other.items {
		it := &other.items[i]
		if it == of {
			break
		}
		if it.kind == of.kind {
			nth++
		}
	}
	for i := range t.items {
		if it := &t.items[i]; it.kind == of.kind {
			if nth == 0 {
				return it
			}
			nth--
		}
	}
	return nil
}

func (t *responses) rewrite(b, data []byte, ev Event, of *Tracker) []byte {
	other := of.codec.(*responses)
	e, ok := parseResponses(data)
	if !ok {
		return append(b, data...)
	}
	var mine *item
	if theirs := other.item(&e); theirs != nil {
		mine = t.counterpart(other, theirs)
	}
	rewriteItem := func(b, v []byte) []byte { return t.rewriteItem(b, v, other) }
	b = rewrite(b, data, func(b, key, v []byte) []byte {
		switch string(key) {
		case "sequence_number":
			if !t.numbered {
				return nil
			}
			return strconv.AppendInt(b, int64(t.sequence), 10)
		case "output_index":
			switch {
			case !t.indexed:
				return nil
			case mine != nil:
				return strconv.AppendInt(b, int64(mine.index), 10)
			}
		case "content_index", "summary_index":
			if !t.indexed {
				return nil
			}
		case "item_id":
			return appendRaw(b, t.idFor(other, inside(v)))
		case "item":
			return rewriteItem(b, v)
		case "delta":
			switch {
			case ev.Text != nil:
				return appendRaw(b, ev.Text)
			case ev.Thinking != nil:
				return appendRaw(b, ev.Thinking)
			}
		case "response":
			if v[0] == '{' {
				return t.rewriteResponse(b, v, rewriteItem)
			}
		}
		return append(b, v...)
	})
	return append(t.numbers(b[:len(b)-1], &e, mine), '}')
}

// numbers appends the sequence number and the indexes that the client's events have and the other engine's events lack.
func (t *responses) numbers(b []byte, e *responseEvent, mine *item) []byte {
	if t.numbered && !e.numbered {
		b = appendCount(b, "sequence_number", int64(t.sequence))
	}
	if !t.indexed || e.indexed || (e.itemID == nil && e.item == nil) {
		return b
	}
	index := t.nextIndex()
	if mine != nil {
		index = mine.index
	}
	b = appendCount(b, "output_index", int64(index))
	if mine != nil && mine.kind == messageItem && e.itemID != nil {
		b = appendCount(b, "content_index", 0)
	}
	return b
}

// idFor maps the id of an item of the other response to the id that the client knows.
func (t *responses) idFor(other *responses, id []byte) []byte {
	if theirs := other.item(&responseEvent{itemID: id}); theirs != nil {
		if mine := t.counterpart(other, theirs); mine != nil {
			return mine.id
		}
	}
	return id
}

// rewriteItem appends an item of the other response, with the id that the client knows.
func (t *responses) rewriteItem(b, item []byte, other *responses) []byte {
	if item[0] != '{' {
		return append(b, item...)
	}
	return rewrite(b, item, func(b, key, v []byte) []byte {
		if string(key) == "id" {
			return appendRaw(b, t.idFor(other, inside(v)))
		}
		return append(b, v...)
	})
}

// rewriteResponse appends the other engine's response object, with the id, creation time and model that the client knows.
func (t *responses) rewriteResponse(b, response []byte, rewriteItem func(b, item []byte) []byte) []byte {
	b = rewrite(b, response, func(b, key, v []byte) []byte {
		switch string(key) {
		case "id", "created_at", "model":
			if first := member(t.object, string(key)); first != nil {
				v = first
			}
		case "output":
			if v[0] != '[' {
				break
			}
			b = append(b, '[')
			for one := range elements(v) {
				if b[len(b)-1] != '[' {
					b = append(b, ',')
				}
				b = rewriteItem(b, one)
			}
			return append(b, ']')
		}
		return append(b, v...)
	})
	b = b[:len(b)-1]
	for key, v := range members(t.object) {
		if member(response, string(key)) == nil { // the other engine lacks the member
			b = appendMember(b, string(key), v)
		}
	}
	return append(b, '}')
}
