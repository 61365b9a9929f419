package dialect

import (
	"bytes"
	"time"
)

// translation writes the Events of an engine's response in the client's form.
type translation struct {
	asked      Asked
	from, to   *Tracker
	out        []byte      // records for the client
	aggregator *Aggregator // takes the records instead, if the client wants one body
	aggregated *Tracker    // reads them for the aggregator

	wholeBody bool   // the engine has sent one body
	opened    bool   // the client's response has begun
	ended     bool   // it has its end, or its error
	fault     *fault // the error

	calls  callQueue
	reason string // the finish reason, as the engine named it
	stop   []byte // the stop sequence, escaped
	usage  Usage
	pieces int // about how many tokens have come
	kept   int // bytes that stay in memory until the end

	sent, first time.Time // of the request, and of the first token
}

func newTranslation(a Asked, engine Form, sent time.Time) *translation {
	t := &translation{asked: a, from: NewTracker(engine, true), to: NewTracker(a.Form, a.Usage || !a.Stream), sent: sent}
	t.to.author = true
	t.calls = callQueue{names: a.Tools, inPieces: a.Stream && !a.Form.lines()}
	if !a.Stream {
		t.aggregator, t.aggregated = NewAggregator(a.Form), NewTracker(a.Form, false)
		t.aggregator.authored = true
	}
	return t
}

// take translates an Event. data is the JSON that it came from.
func (t *translation) take(ev Event, data []byte) {
	if t.ended {
		return
	}
	f := t.check(ev, data)
	if f == nil {
		f = t.write(ev)
	}
	if f == nil && ev.Done {
		f = t.end()
	}
	if f != nil {
		t.fail(f)
	}
	if t.aggregator == nil {
		return
	}
	for rest := t.out; len(rest) > 0; {
		n := t.asked.Form.Split(rest)
		t.aggregator.Add(rest[:n], t.aggregated.Follow(rest[:n]))
		rest = rest[n:]
	}
	t.out = t.out[:0]
}

// check returns the error that an Event means, or nil.
func (t *translation) check(ev Event, data []byte) *fault {
	switch {
	case ev.Garbage:
		return invalidResponse(data)
	case ev.Failed && ev.Message == "" && !SaysError(data), isAbort(ev.Reason):
		return badResponse("the engine aborted the response: see its log")
	case ev.Failed:
		return readFault(0, data)
	case ev.Done && !t.opened && !t.from.begun:
		return badResponse("the engine ended its stream without a response")
	case ev.Foreign != nil:
		return untranslatable("the engine's response contains %.80q, which this API format cannot represent: use the engine's own API",
			ev.Foreign)
	case len(ev.Calls) > 0 && t.asked.Form == Completions:
		return untranslatable(
			"the engine's response contains a tool call, which /v1/completions cannot represent: use /v1/chat/completions")
	case t.kept+len(t.out) > maxKept:
		return tooLarge()
	case t.to.parts > maxParts:
		return badResponse("the engine switched between thinking, text and tool calls more than %d times", maxParts)
	}
	return nil
}

// write writes what an Event adds to the response.
func (t *translation) write(ev Event) *fault {
	if len(ev.Refusal) > 0 {
		ev.Text = append(bytes.Clone(ev.Text), ev.Refusal...)
	}
	logprobs, fits := logprobList(ev.Logprobs, maxKept-t.kept)
	if !fits {
		return tooLarge()
	}
	t.count(ev)
	if !t.opened {
		t.opened = true
		t.out = t.to.appendStart(t.out, start{Asked: t.asked, at: time.Now(), counts: t.usage})
		t.asked.Request = nil
	}
	said := Event{Text: ev.Text, Thinking: ev.Thinking, Logprobs: logprobs}
	if t.asked.Form.lines() {
		said.CreatedAt = timestamp()
	}
	if t.aggregator != nil || t.asked.Form == Responses { // its last record repeats the whole response
		t.kept += len(said.Text) + len(said.Thinking) + len(said.Logprobs)
	}
	if len(said.Text)+len(said.Thinking) > 0 {
		t.calls.release(true, t.writeCall)
	}
	t.out = t.to.appendApart(t.out, said)
	for _, c := range ev.Calls {
		if f := t.calls.add(c); f != nil {
			return f
		}
		t.kept += len(c.ID) + len(c.Name) + len(c.Arguments) + len(c.Object)
	}
	t.calls.release(t.reason != "", t.writeCall)
	return nil
}

func (t *translation) writeCall(c callPiece) { t.out = t.to.appendCall(t.out, c) }

// count records the finish reason and the usage in an Event. Engines spread these over several records.
func (t *translation) count(ev Event) {
	if n := max(ev.Tokens(), min(len(ev.Calls), 1)); n > 0 {
		if t.pieces == 0 {
			t.first = time.Now()
		}
		t.pieces += n
	}
	if ev.Reason != "" {
		t.reason, t.stop = ev.Reason, bytes.Clone(ev.Stop)
	}
	if ev.Prompt > 0 {
		t.usage.Prompt = min(ev.Prompt, maxCount)
	}
	if ev.Output > 0 {
		t.usage.Output = min(ev.Output, maxCount)
	}
	t.usage.Cached = min(max(t.usage.Cached, ev.Cached), t.usage.Prompt)
	if ev.Prefill > 0 || ev.Eval > 0 {
		t.usage.Load, t.usage.Prefill, t.usage.Eval, t.usage.Total = ev.Load, ev.Prefill, ev.Eval, ev.Total
	}
}

// maxParts leaves room below maxBlocks for all that one more Event can add.
const maxParts = maxBlocks / 2

// maxCount bounds an engine's token counts, so that their sum cannot overflow.
const maxCount = 1<<30 - 1

// end writes the calls that still wait, and the closing records.
func (t *translation) end() *fault {
	end := End{Reason: OllamaReason(t.reason), Usage: t.usage, stop: t.stop, CreatedAt: timestamp()}
	if t.reason == filtered || t.reason == "refusal" {
		end.Reason = filtered
	}
	if f := t.calls.finish(end.Reason != "stop", t.writeCall); f != nil {
		return f
	}
	if end.Output == 0 && !t.wholeBody {
		end.Output = t.pieces
	}
	if t.asked.Form.lines() {
		t.addDurations(&end)
	}
	t.out, t.ended = t.to.AppendEnd(t.out, end), true
	return nil
}

// filtered is the finish reason of a response that a content filter has ended.
const filtered = "content_filter"

// OllamaReason maps an engine's finish reason to Ollama's "stop" or "length".
func OllamaReason(reason string) string {
	switch reason {
	case "length", "max_tokens", "incomplete", "max_output_tokens", "model_length", "model_context_window_exceeded":
		return "length"
	}
	return "stop"
}

// addDurations adds the durations that the engine has not reported. Ollama's clients divide by them.
func (t *translation) addDurations(end *End) {
	now := time.Now()
	total := now.Sub(t.sent)
	if end.estimated = end.Prefill <= 0 && end.Eval <= 0; end.estimated {
		end.Prefill, end.Eval = total, total // if everything arrived at once, the total is the only known upper bound
		if !t.wholeBody && t.pieces > 1 {
			end.Prefill, end.Eval = t.first.Sub(t.sent), now.Sub(t.first)
		}
	}
	if end.Total <= 0 {
		end.Total = total
	}
	end.Prefill, end.Eval = max(end.Prefill, time.Microsecond), max(end.Eval, time.Microsecond)
	end.Total = max(end.Total, end.Prefill, end.Eval)
}

func timestamp() []byte { return time.Now().UTC().AppendFormat(nil, time.RFC3339Nano) }

// fail ends the response with an error.
func (t *translation) fail(f *fault) {
	t.fault, t.ended = f, true
	t.out = t.to.AppendError(t.out, f.status, f.message)
}
