package dialect

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

// toolCaptures returns the recorded responses that end with a tool call.
func toolCaptures(t *testing.T) (all []capture) {
	for _, c := range captures(t) {
		if strings.Contains(c.name, "tool") {
			all = append(all, c)
		}
	}
	return all
}

// hasTheCall reports whether a response has the call of those captures, once and whole. The forms spell its arguments differently.
func hasTheCall(calls string) bool {
	once := func(part string) bool { return strings.Count(calls, part) == 1 }
	return once("get_weather") && once("Köln") && once("unit")
}

func TestARestWithACallJoinsAResponseOfAnyForm(t *testing.T) {
	t.Parallel()
	seconds := toolCaptures(t)
	for _, first := range captures(t) {
		if first.form == Generate || first.form == Completions || !strings.Contains(first.name, "think") {
			continue
		}
		recs := split(t, first.form, first.stream)
		for _, second := range seconds {
			if second.form != first.form && second.name != "chatcompletions-llama-tool" { // what a translation asks for
				continue
			}
			rest, _ := read(t, second.form, second.stream)
			for _, n := range []int{5, len(recs) * 3 / 4} { // in the thinking, and in the text
				t.Run(fmt.Sprint(first.name, " ", n, " ", second.name), func(t *testing.T) {
					b, of := breakAfter(first, recs[:n]), NewTracker(second.form, false)
					r := NewContinuation(b.Tracker, b.text, b.thinking, second.form, nil)
					for _, rec := range split(t, second.form, second.stream) {
						var err error
						if b.sent, err = r.Append(b.sent, of.Follow(rec)); err != nil || b.HalfCall() {
							t.Fatalf("%v after %s", err, rec)
						}
					}
					got, _ := read(t, first.form, b.AppendEnd(b.sent, End{Reason: r.Reason()}))
					if got.Text != Unescape(b.text)+rest.Text || !hasTheCall(got.Calls) || len(b.Calls()) != 1 {
						t.Errorf("%+v\nthe rest was %+v", got, rest)
					}
				})
			}
		}
	}
}

func TestAResponseIsRegeneratedAfterAWholeCallButNotAfterHalfOfOne(t *testing.T) {
	t.Parallel()
	for _, c := range toolCaptures(t) {
		recs := split(t, c.form, c.stream)
		want, _ := read(t, c.form, c.stream)
		joined := 0
		for n := 1; n < len(recs); n++ {
			b := breakAfter(c, recs[:n])
			if b.tool != (b.HalfCall() || len(b.Calls()) > 0) {
				t.Errorf("%s after %d: half %t, whole %d", c.name, n, b.HalfCall(), len(b.Calls()))
			}
			if !b.tool || b.Finished() {
				continue
			}

			wasHalf := b.HalfCall()
			r := NewReplay(b.Tracker, b.text, b.thinking)
			var verdict Verdict
			for _, rec := range otherIDs(c.form, recs) {
				b.sent, _, verdict = r.Append(b.sent, rec)
			}
			if (verdict == Diverged) != wasHalf {
				t.Errorf("%s after %d: got the verdict %d, want a divergence only after half a call", c.name, n, verdict)
			}
			if wasHalf {
				continue
			}

			joined++
			got, _ := read(t, c.form, b.sent)
			if !hasTheCall(got.Calls) || got.Text != want.Text || got.Reason != want.Reason {
				t.Errorf("%s after %d: %+v\nwant %+v", c.name, n, got, want)
			}
		}
		if joined == 0 {
			t.Errorf("%s never has a whole call", c.name)
		}
	}
}

func TestARestNeverEndsWithHalfACall(t *testing.T) {
	t.Parallel()
	for form, rec := range map[Form]string{
		ChatCompletions: `data: {"choices":[{"delta":{"tool_calls":[{"id":"1","function":{"name":"f","arguments":"{\"a\":"}}]}}]}` + "\n\ndata: [DONE]\n\n",
		Responses: `data: {"type":"response.output_item.added","item":{"id":"i","type":"function_call","name":"f"}}` + "\n\n" +
			`data: {"type":"response.output_item.done","item":{"id":"i","type":"function_call","name":"f","arguments":"{\"a\":"}}` + "\n\n",
	} {
		r, of := NewContinuation(NewTracker(form, false), nil, nil, form, nil), NewTracker(form, false)
		var out []byte
		var err error
		for _, rec := range split(t, form, []byte(rec)) {
			out, err = r.Append(out, of.Follow(rec))
		}
		if err == nil || bytes.Contains(out, []byte(`"f"`)) {
			t.Errorf("%s: %v: %s", form.Route(), err, out)
		}
	}
}
