package dialect

import (
	"slices"
	"strings"
)

// Replay joins a response that another node regenerates from the beginning onto what the client has. It drops the part that the client
// has, and passes the rest on with the first response's ids. Only the text is compared, because the other node may split records and
// escape characters differently.
type Replay struct {
	to, other   *Tracker
	text        match
	thinking    match
	hadText     []byte // the text that the client had at the beginning
	hadThinking []byte // likewise
	foundBefore int    // how much of that thinking had come before the last record
	spoke       bool   // text or a tool call was delivered
	restarted   *Rest  // writes the other response after a Restart
	calledTool  bool   // the client has a tool call
	diverged    bool
	usage       Usage // from the other node
}

// Verdict tells what a Replay did with a record.
type Verdict uint8

// The verdicts.
const (
	Suppressed Verdict = iota // the client has the same, or does not need it
	Delivered                 // the record, or its new part, was appended
	Diverged                  // the responses differ: from here on nothing is appended
)

// NewReplay returns a Replay into the response that t follows. text and thinking are what the client has, escaped. They must
// not change.
func NewReplay(t *Tracker, text, thinking []byte) *Replay {
	return &Replay{
		to: t, other: NewTracker(t.form, t.usage),
		text: match{want: text}, thinking: match{want: thinking},
		hadText: text, hadThinking: thinking, calledTool: t.calledTool,
	}
}

// CaughtUp reports whether the other node has regenerated all that the client has.
func (r *Replay) CaughtUp() bool { return r.text.all() && r.thinking.all() }

// Append appends the new part of a record of the other node. If it was delivered, the Event's Text and Thinking have only
// the new part. Errors and garbage are suppressed; the caller must look at the Event.
func (r *Replay) Append(b, rec []byte) ([]byte, Event, Verdict) {
	ev := r.other.Follow(rec)
	return r.deliver(b, rec, ev)
}

func (r *Replay) deliver(b, rec []byte, ev Event) ([]byte, Event, Verdict) {
	if r.diverged {
		return b, ev, Diverged
	}
	if ev.Failed || ev.Garbage {
		return b, ev, Suppressed
	}
	if ev.Prompt+ev.Output > 0 {
		r.usage = ev.Usage
	}
	if r.restarted != nil {
		return r.deliverRestarted(b, rec, ev)
	}
	if !r.to.begun { // the client has nothing
		return r.to.AppendRecord(b, rec, ev, r.other), ev, Delivered
	}
	r.foundBefore = r.thinking.found(r.hadThinking)
	fresh, ok := ev, true
	if fresh.Thinking, ok = r.thinking.rest(ev.Thinking); ok {
		fresh.Text, ok = r.text.rest(ev.Text)
	}
	verdict := Diverged
	if ok {
		verdict = r.decide(rec, &ev, &fresh)
	}
	switch {
	case verdict == Diverged:
		r.diverged = true
		return b, ev, Diverged
	case verdict == Suppressed:
		return b, ev, Suppressed
	case ev.Done && !r.to.form.lines() && r.to.form != Responses: // AppendEnd also closes what is still open
		return r.to.AppendEnd(b, End{Usage: r.usage}), fresh, Delivered
	}
	r.spoke = r.spoke || len(fresh.Text) > 0 || fresh.Tool
	return r.to.AppendRecord(b, rec, fresh, r.other), fresh, Delivered
}

// decide returns the verdict on a record. fresh has only the record's new text.
func (r *Replay) decide(rec []byte, ev, fresh *Event) Verdict {
	isNew := len(fresh.Text)+len(fresh.Thinking) > 0
	wasOld := len(fresh.Text)+len(fresh.Thinking) < len(ev.Text)+len(ev.Thinking)
	if wasOld {
		fresh.Logprobs = nil // they belong to the old text too
	}
	p := r.part(rec, ev)
	ends := ev.Done || ev.Reason != "" || p == closing
	switch {
	case p == impossible, ev.Tool && r.calledTool:
		return Diverged
	case isNew && (p == sent || !r.CaughtUp()): // after an end that the client has, or before the client's text is complete
		return Diverged
	case isNew:
		return Delivered
	case p == sent:
		return Suppressed
	case !r.CaughtUp() && (ends || ev.Tool):
		return Diverged // the other response ends or calls a tool too early
	case !r.CaughtUp():
		return Suppressed
	case wasOld && !ends && !ev.Tool:
		return Suppressed
	}
	return Delivered
}

// Restart recovers from a divergence if the client has only thinking so far. It appends an empty line, and then the other node's
// response from its beginning up to rec, the record that diverged. The returned Event's Thinking is all the thinking that was
// appended. Restart returns false if it cannot recover.
func (r *Replay) Restart(b, rec []byte, ev Event) ([]byte, Event, bool) {
	if !r.diverged || r.restarted != nil || r.to.finished {
		return b, ev, false
	}
	if r.spoke || r.calledTool || strings.TrimSpace(Unescape(r.hadText)) != "" {
		return b, ev, false
	}
	r.diverged, r.restarted = false, NewRest(r.to, r.hadText, r.hadThinking, r.to.form, nil)
	if again := r.hadThinking[:r.foundBefore]; len(r.hadThinking) > 0 && len(again)+len(ev.Thinking) > 0 {
		ev.Thinking = slices.Concat([]byte(`\n\n`), again, ev.Thinking)
	}
	b, ev, verdict := r.deliverRestarted(b, rec, ev)
	return b, ev, verdict != Diverged
}

// deliverRestarted appends a record after a Restart. The two responses may now differ in their blocks and items, so only the Event counts.
func (r *Replay) deliverRestarted(b, rec []byte, ev Event) ([]byte, Event, Verdict) {
	if r.to.form.lines() { // lines have no such structure
		if len(ev.Thinking) > 0 {
			b = r.to.AppendText(b, Event{Thinking: ev.Thinking, CreatedAt: ev.CreatedAt, Logprobs: ev.Logprobs})
		}
		return r.appendWithoutThinking(b, rec, ev), ev, Delivered
	}
	b, err := r.restarted.Append(b, ev)
	if r.diverged = err != nil; r.diverged {
		return b, ev, Diverged
	}
	if ev.Done {
		b = r.to.AppendEnd(b, End{Reason: r.restarted.Reason(), Usage: r.usage})
	}
	return b, ev, Delivered
}

// appendWithoutThinking appends whatever a line carries apart from thinking.
func (r *Replay) appendWithoutThinking(b, rec []byte, ev Event) []byte {
	if len(ev.Thinking) > 0 {
		ev.Thinking, ev.Logprobs = nil, nil
	}
	if !ev.Says() {
		return b
	}
	return r.to.AppendRecord(b, rec, ev, r.other)
}

// part is a record's place in the structure of a response.
type part uint8

const (
	plain      part = iota // text, or nothing of importance
	sent                   // the client has the same
	opening                // a beginning that the client does not have
	closing                // an end that the client does not have
	impossible             // the client's response cannot go on like this
)

func (r *Replay) part(rec []byte, ev *Event) part {
	if e := r.to.form.unframe(rec); e.some {
		return r.to.codec.part(r, e.data, *ev)
	}
	return plain
}

// sentOr returns sent if the client has such a record, else p.
func sentOr(has bool, p part) part {
	if has {
		return sent
	}
	return p
}
