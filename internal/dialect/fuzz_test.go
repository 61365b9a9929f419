package dialect

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
	"unicode/utf8"
)

// FuzzStreamsLoseNothing feeds anything as a stream: no panic, no byte lost, and what was written for a
// client is whole records of JSON.
func FuzzStreamsLoseNothing(f *testing.F) {
	for _, c := range captures(f) {
		f.Add(uint8(c.form), c.usage, c.stream, len(c.stream)/2)
	}
	f.Add(uint8(Chat), false, []byte(`{"message":{"content":"a"},"done":false}`), 7)
	f.Add(uint8(Messages), false, []byte("data: {\"type\":\"content_block_start\",\"index\":3}\n\n"), 0)
	f.Fuzz(func(t *testing.T, form uint8, usage bool, stream []byte, cut int) {
		fm := Form(form % 6)
		fm.Usage(stream)
		tr, aggregate := NewTracker(fm, usage), NewAggregator(fm)
		var recs [][]byte
		var text, thinking []byte
		for rest := stream; len(rest) > 0; {
			n := fm.Split(rest)
			if n < 0 || n > len(rest) {
				t.Fatalf("Split gives %d of %d", n, len(rest))
			}
			if n == 0 {
				n = len(rest)
			}
			recs = append(recs, rest[:n])
			rest = rest[n:]
		}
		if !bytes.Equal(bytes.Join(recs, nil), stream) {
			t.Fatal("Split lost something")
		}
		var at int
		for i, rec := range recs {
			ev := tr.Follow(rec)
			if ev.Garbage && (ev.Done || len(ev.Text) > 0) {
				t.Fatalf("garbage that says something: %s", rec)
			}
			if !ev.Failed {
				text, thinking = append(text, ev.Text...), append(thinking, ev.Thinking...)
			}
			aggregate.Add(rec, ev)
			if at = i + 1; at >= cut {
				break
			}
		}
		if body := aggregate.AppendBody(nil); body != nil {
			if !json.Valid(body) {
				t.Fatalf("folded: %s", body)
			}
			if !bytes.Equal(aggregate.text, text) || !bytes.Equal(aggregate.thinking, thinking) {
				t.Fatalf("fold lost something: %q, want %q", aggregate.text, text)
			}
		}
		out := tr.AppendText(nil, Event{Text: []byte("a"), Thinking: []byte("b")})
		r := NewReplay(tr, text, thinking)
		for _, rec := range recs {
			out, _, _ = r.Append(out, rec)
		}
		out = tr.AppendEnd(out, End{Reason: "stop", Text: text, Thinking: thinking})
		out = tr.AppendError(out, 500, "no")
		if tr.begun {
			valid(t, fm, out)
		}
	})
}

// valid fails the test if what was written is not whole records.
func valid(t *testing.T, f Form, out []byte) {
	for len(out) > 0 {
		n := f.Split(out)
		if n == 0 {
			t.Fatalf("no whole record: %q", out)
		}
		data := out[:n]
		if !f.isNDJSON() {
			e := parseSSE(out[:n])
			data = e.data
			if !e.hasData || string(data) == "[DONE]" {
				data = []byte("{}")
			}
		}
		if !json.Valid(data) {
			t.Fatalf("record %q", out[:n])
		}
		out = out[n:]
	}
}

// FuzzScan holds the scanner against encoding/json.
func FuzzScan(f *testing.F) {
	for _, s := range []string{`{}`, `{"a":[1,-0.5e+3,"\u00e9\n",{"b":null}],"c":true}`, `{"a":01}`, `{"a":"` + "\x01" + `"}`, `{"a":1,}`, ` { "a" : [ ] } `, `{"a"}`, `{"a":1,"b":[1 2],"c":"`, `[ 1 ,{"a":[]}, "]" ]`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for key := range validMembers(data) {
			if !json.Valid(data) {
				t.Fatalf("got the member %q of an invalid record, want none", key)
			}
		}
		for _, value := range members(data) {
			if !json.Valid(value) {
				t.Fatalf("got the invalid value %q, want only valid ones", value)
			}
		}
		if json.Valid(data) {
			var object map[string]json.RawMessage
			_ = json.Unmarshal(data, &object) // an array has no members
			for key, want := range object {
				found := false
				for k, got := range members(data) {
					found = found || Unescape(k) == key && bytes.Equal(got, want)
				}
				if !found && utf8.Valid(data) && !bytes.Contains(data, []byte(`\u`)) {
					t.Fatalf("no member %q with %s", key, want)
				}
			}
			var array []json.RawMessage
			_ = json.Unmarshal(data, &array) // an object has no elements
			got := slices.Collect(elements(data))
			if !slices.EqualFunc(array, got, func(a json.RawMessage, b []byte) bool { return bytes.Equal(a, b) }) {
				t.Fatalf("elements %s, want %s", got, array)
			}
		}
		var s string
		quoted := appendQuoted(nil, data)
		if json.Unmarshal(quoted, &s) == nil && !bytes.Contains(data, []byte(`\ud`)) && !bytes.Contains(data, []byte(`\uD`)) && json.Valid(quoted) {
			if got := string(unescape(nil, data)); got != s && bytes.Equal(bytes.ToValidUTF8(data, nil), data) {
				t.Fatalf("unescaped %q, want %q", got, s)
			}
		}
	})
}
