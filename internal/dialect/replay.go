package dialect

import (
	"slices"
	"strings"
)

// Replay joins a response that another node regenerates from the beginning onto what the client has. It drops the part that the client
// has, and passes the rest on with the first response's ids. Only the text and the tool calls are compared, because the other node may
// split records and escape characters differently.
type Replay struct {
	to               *Tracker // follows the client's response
	other            *Tracker // follows the regenerated response
	text             matcher
	thinking         matcher
	hadText          []byte        // the text that the client had at the beginning
	hadThinking      []byte        // the thinking that it had then
	matchedBefore    int           // bytes of hadThinking that were matched before the last record
	deliveredContent bool          // text or a tool call was delivered
	restarted        *Continuation // writes the other response after a Restart
	afterCalls       *Continuation // writes the other response if the client has a tool call
	diverged         bool
	usage            Usage // from the other node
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
	r := &Replay{
		to:          t,
		other:       NewTracker(t.form, t.wantsUsage),
		text:        matcher{want: text},
		thinking:    matcher{want: thinking},
		hadText:     text,
		hadThinking: thinking,
	}
	if t.calledTool {
		r.afterCalls = NewContinuation(t, text, thinking, t.form, nil)
	}

	// No response can be joined to half a call.
	r.diverged = t.HalfCall()
	return r
}

// CaughtUp reports whether the other node has regenerated all that the client has.
func (r *Replay) CaughtUp() bool { return r.text.caughtUp() && r.thinking.caughtUp() }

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

	// If the client has nothing yet, there is nothing to compare.
	if !r.to.begun {
		return r.to.AppendRecord(b, rec, ev, r.other), ev, Delivered
	}

	r.matchedBefore = r.thinking.matchedBytes(r.hadThinking)
	fresh := ev
	var ok bool
	fresh.Thinking, ok = r.thinking.newText(ev.Thinking)
	if ok {
		fresh.Text, ok = r.text.newText(ev.Text)
	}

	// The log probabilities would also cover text that the client already has.
	if hasOldText(&ev, &fresh) {
		fresh.Logprobs = nil
	}
	if ok && r.afterCalls != nil {
		return r.deliverAfterCalls(b, rec, fresh)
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
	case ev.Done && !r.to.form.isNDJSON() && r.to.form != Responses:
		// In these formats the last record is only a marker. AppendEnd writes it, and first closes what is still open.
		return r.to.AppendEnd(b, End{Usage: r.usage}), fresh, Delivered
	}

	r.deliveredContent = r.deliveredContent || len(fresh.Text) > 0 || fresh.Tool
	return r.to.AppendRecord(b, rec, fresh, r.other), fresh, Delivered
}

// deliverAfterCalls appends the new part of a record to a response that has a tool call. The record itself cannot be passed on, because
// it may hold both a call that the client has and one that it lacks.
func (r *Replay) deliverAfterCalls(b, rec []byte, fresh Event) ([]byte, Event, Verdict) {
	hasNewCall := len(r.other.Calls()) > len(r.to.Calls())
	goesOn := len(fresh.Text)+len(fresh.Thinking) > 0 || hasNewCall || fresh.Done
	r.diverged = goesOn && !r.CaughtUp()
	if r.diverged {
		return b, fresh, Diverged
	}

	start := len(b)
	b, err := r.afterCalls.Append(b, fresh)
	switch {
	case err != nil:
		r.diverged = true
		return b, fresh, Diverged
	case fresh.Done:
		end := End{Reason: r.afterCalls.Reason(), Usage: r.usage, CreatedAt: fresh.CreatedAt}
		if r.to.form == Generate {
			end.Context = member(rec, "context")
		}
		b = r.to.AppendEnd(b, end)
	case len(b) == start:
		return b, fresh, Suppressed
	}
	return b, fresh, Delivered
}

// hasOldText reports whether a record repeats text of the client's. fresh has only the record's new text.
func hasOldText(ev, fresh *Event) bool {
	return len(fresh.Text)+len(fresh.Thinking) < len(ev.Text)+len(ev.Thinking)
}

// decide returns the verdict on a record. fresh has only the record's new text.
func (r *Replay) decide(rec []byte, ev, fresh *Event) Verdict {
	hasNewText := len(fresh.Text)+len(fresh.Thinking) > 0
	role := r.classify(rec, ev)
	if role == impossible {
		return Diverged
	}

	// New text can neither go into a part that has ended for the client, nor come before the client's text is complete.
	if hasNewText {
		if role == alreadySent || !r.CaughtUp() {
			return Diverged
		}
		return Delivered
	}
	if role == alreadySent {
		return Suppressed
	}

	// The other response must not end or call a tool before it has repeated all that the client has.
	ends := ev.Done || ev.Reason != "" || role == closing
	if ends || ev.Tool {
		if !r.CaughtUp() {
			return Diverged
		}
		return Delivered
	}

	if hasOldText(ev, fresh) || !r.CaughtUp() {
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
	if r.deliveredContent || r.afterCalls != nil || strings.TrimSpace(Unescape(r.hadText)) != "" {
		return b, ev, false
	}

	r.diverged = false
	r.restarted = NewContinuation(r.to, r.hadText, r.hadThinking, r.to.form, nil)

	// The other node's thinking began like the client's, and that part was suppressed. It is needed now.
	suppressed := r.hadThinking[:r.matchedBefore]
	if len(r.hadThinking) > 0 && len(suppressed)+len(ev.Thinking) > 0 {
		ev.Thinking = slices.Concat([]byte(`\n\n`), suppressed, ev.Thinking)
	}

	b, ev, verdict := r.deliverRestarted(b, rec, ev)
	return b, ev, verdict != Diverged
}

// deliverRestarted appends a record after a Restart. The two responses may now differ in their blocks and items, so only the Event counts.
func (r *Replay) deliverRestarted(b, rec []byte, ev Event) ([]byte, Event, Verdict) {
	// Lines have no blocks or items, so they can still be passed on.
	if r.to.form.isNDJSON() {
		if len(ev.Thinking) > 0 {
			b = r.to.AppendText(b, Event{Thinking: ev.Thinking, CreatedAt: ev.CreatedAt, Logprobs: ev.Logprobs})
		}
		return r.appendWithoutThinking(b, rec, ev), ev, Delivered
	}

	b, err := r.restarted.Append(b, ev)
	r.diverged = err != nil
	if r.diverged {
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
		ev.Thinking = nil
		ev.Logprobs = nil
	}
	if !ev.HasOutput() {
		return b
	}
	return r.to.AppendRecord(b, rec, ev, r.other)
}

// recordRole is what a regenerated record would be in the client's response.
type recordRole uint8

const (
	ordinary    recordRole = iota // text, or nothing of importance
	alreadySent                   // the client has the same
	opening                       // a beginning that the client does not have
	closing                       // an end that the client does not have
	impossible                    // the client's response cannot go on like this
)

func (r *Replay) classify(rec []byte, ev *Event) recordRole {
	if e := r.to.form.unframe(rec); e.hasData {
		return r.to.codec.classify(r, e.data, *ev)
	}
	return ordinary
}

// sentOr returns alreadySent if the client has such a record, and otherwise role.
func sentOr(clientHasIt bool, role recordRole) recordRole {
	if clientHasIt {
		return alreadySent
	}
	return role
}
