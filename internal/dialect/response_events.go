package dialect

import (
	"bytes"
	"time"
)

// translation writes the Events of an engine's response in the client's form.
type translation struct {
	asked      Asked
	from, to   *Tracker    // follow the engine's response and the client's
	out        []byte      // records for the client
	aggregator *Aggregator // takes the records instead, if the client wants one body
	aggregated *Tracker    // follows the records that the aggregator takes

	wholeBody bool   // the engine has sent one body
	opened    bool   // the client's response has begun
	ended     bool   // it has its end, or its error
	fault     *fault // the error

	calls     callQueue
	reason    string // the finish reason, as the engine named it
	stop      []byte // the stop sequence, escaped
	usage     Usage
	tokens    int // about how many tokens have come
	keptBytes int // bytes that stay in memory until the end

	sentAt       time.Time // when the request was sent
	firstTokenAt time.Time // when the first token arrived
}

func newTranslation(a Asked, engine Form, sent time.Time) *translation {
	t := &translation{
		asked:  a,
		from:   NewTracker(engine, true),
		to:     NewTracker(a.Form, a.Usage || !a.Stream),
		calls:  callQueue{names: a.Tools, inPieces: a.Stream && !a.Form.isNDJSON()},
		sentAt: sent,
	}
	t.to.translated = true

	if !a.Stream {
		t.aggregator = NewAggregator(a.Form)
		t.aggregated = NewTracker(a.Form, false)
		t.aggregator.translated = true
	}
	return t
}

// translateEvent translates an Event. data is the JSON that it came from.
func (t *translation) translateEvent(ev Event, data []byte) {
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

	// If the client wants one body, the new records go to the aggregator instead.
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
	if ev.Garbage {
		return invalidResponse(data)
	}

	failedSilently := ev.Failed && ev.Message == "" && !SaysError(data)
	switch {
	case failedSilently || isAbort(ev.Reason):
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
	case t.keptBytes+len(t.out) > maxKept:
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
	logprobs, fits := logprobList(ev.Logprobs, maxKept-t.keptBytes)
	if !fits {
		return tooLarge()
	}
	t.count(ev)

	if !t.opened {
		t.opened = true
		t.out = t.to.appendStart(t.out, responseStart{Asked: t.asked, at: time.Now(), counts: t.usage})
		t.asked.Request = nil
	}

	content := Event{Text: ev.Text, Thinking: ev.Thinking, Logprobs: logprobs}
	if t.asked.Form.isNDJSON() {
		content.CreatedAt = timestamp()
	}

	// The content stays in memory for a single body, and for the Responses API, whose last record repeats the whole response.
	if t.aggregator != nil || t.asked.Form == Responses {
		t.keptBytes += len(content.Text) + len(content.Thinking) + len(content.Logprobs)
	}

	// Text shows that the engine has finished its earlier tool calls, so they are written first.
	if len(content.Text)+len(content.Thinking) > 0 {
		t.calls.release(true, t.writeCall)
	}
	t.out = t.to.appendSeparately(t.out, content)

	for _, c := range ev.Calls {
		if f := t.calls.add(c); f != nil {
			return f
		}
		t.keptBytes += len(c.ID) + len(c.Name) + len(c.Arguments) + len(c.Object)
	}
	t.calls.release(t.reason != "", t.writeCall)
	return nil
}

func (t *translation) writeCall(c callPiece) { t.out = t.to.appendCall(t.out, c) }

// count records the finish reason and the usage in an Event. Engines spread these over several records.
func (t *translation) count(ev Event) {
	tokens := ev.Tokens()
	if tokens == 0 && len(ev.Calls) > 0 {
		tokens = 1
	}
	if tokens > 0 {
		if t.tokens == 0 {
			t.firstTokenAt = time.Now()
		}
		t.tokens += tokens
	}

	if ev.Reason != "" {
		t.reason = ev.Reason
		t.stop = bytes.Clone(ev.Stop)
	}

	if ev.Prompt > 0 {
		t.usage.Prompt = min(ev.Prompt, maxCount)
	}
	if ev.Output > 0 {
		t.usage.Output = min(ev.Output, maxCount)
	}
	t.usage.Cached = min(max(t.usage.Cached, ev.Cached), t.usage.Prompt)
	if ev.Prefill > 0 || ev.Eval > 0 {
		t.usage.Load = ev.Load
		t.usage.Prefill = ev.Prefill
		t.usage.Eval = ev.Eval
		t.usage.Total = ev.Total
	}
}

// maxParts limits the content blocks or items of a translated response. It leaves room below maxBlocks for all that one Event can add.
const maxParts = maxBlocks / 2

// maxCount bounds an engine's token counts, so that their sum cannot overflow.
const maxCount = 1<<30 - 1

// end writes the calls that still wait, and the closing records.
func (t *translation) end() *fault {
	end := End{Reason: OllamaReason(t.reason), Usage: t.usage, stop: t.stop, CreatedAt: timestamp()}
	if t.reason == reasonFiltered || t.reason == "refusal" {
		end.Reason = reasonFiltered
	}
	cutShort := end.Reason != "stop"
	if f := t.calls.finish(cutShort, t.writeCall); f != nil {
		return f
	}

	if t.asked.Form.isNDJSON() {
		t.addDurations(&end)
	}

	t.out = t.to.AppendEnd(t.out, end)
	t.ended = true
	return nil
}

// reasonFiltered is the finish reason of a response that a content filter has ended.
const reasonFiltered = "content_filter"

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
	total := now.Sub(t.sentAt)
	end.estimated = end.Prefill <= 0 && end.Eval <= 0
	if end.estimated {
		if !t.wholeBody && t.tokens > 1 {
			end.Prefill = t.firstTokenAt.Sub(t.sentAt)
			end.Eval = now.Sub(t.firstTokenAt)
		} else {
			// Everything arrived at once, so the total is the only known upper bound.
			end.Prefill = total
			end.Eval = total
		}
	}

	if end.Total <= 0 {
		end.Total = total
	}
	end.Prefill = max(end.Prefill, time.Microsecond)
	end.Eval = max(end.Eval, time.Microsecond)
	end.Total = max(end.Total, end.Prefill, end.Eval)
}

func timestamp() []byte { return time.Now().UTC().AppendFormat(nil, time.RFC3339Nano) }

// fail ends the response with an error.
func (t *translation) fail(f *fault) {
	t.fault = f
	t.ended = true
	t.out = t.to.AppendError(t.out, f.status, f.message)
}
