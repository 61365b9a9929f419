package dialect

// Replay joins another node's answer to the same request, from its beginning, to what the client has. It drops the part that
// the client has, and passes the rest on with the first answer's ids. Only the text counts: the other node may cut records
// and escape characters differently.
type Replay struct {
	to, other   *Tracker
	text        match
	thinking    match
	hadThinking []byte // the thinking that the client has
	foundBefore int    // how much of it had come before the last record
	noText      bool   // the client has no text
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
	Diverged                  // the answers differ: from here on nothing is appended
)

// NewReplay returns a Replay into the answer that t follows. text and thinking are what the client has, escaped. They must
// not change.
func NewReplay(t *Tracker, text, thinking []byte) *Replay {
	return &Replay{
		to: t, other: NewTracker(t.form, t.usage),
		text: match{want: text}, thinking: match{want: thinking},
		hadThinking: thinking, noText: len(text) == 0, calledTool: t.calledTool,
	}
}

// CaughtUp tells whether the other node has written all that the client has.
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
		return Diverged // the other answer ends or calls a tool too early
	case !r.CaughtUp():
		return Suppressed
	case wasOld && !ends && !ev.Tool:
		return Suppressed
	}
	return Delivered
}

// Restart goes on after a divergence within the thinking, if the client has no text yet. It appends the other node's
// thinking from the beginning, including rec, the record that diverged. The Event's Thinking is all that was appended.
// Restart returns false, and appends nothing, if that is not possible.
func (r *Replay) Restart(b, rec []byte, ev Event) ([]byte, Event, bool) {
	if !r.diverged || !r.noText || r.calledTool || !r.to.codec.thinkAgain(r.hadThinking) {
		return b, ev, false
	}
	again := append([]byte{}, r.hadThinking[:r.foundBefore]...)
	r.diverged, r.text, r.thinking = false, match{}, match{}
	b = r.to.AppendText(b, Event{Thinking: again, CreatedAt: ev.CreatedAt})
	b, fresh, verdict := r.deliver(b, rec, ev)
	fresh.Thinking = append(again, fresh.Thinking...)
	return b, fresh, verdict != Diverged
}

// part is a record's place in the structure of an answer.
type part uint8

const (
	plain      part = iota // text, or nothing of importance
	sent                   // the client has the same
	opening                // a beginning that the client does not have
	closing                // an end that the client does not have
	impossible             // the client's answer cannot go on like this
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
