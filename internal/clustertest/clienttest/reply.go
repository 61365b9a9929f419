package clienttest

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tidwall/gjson"
)

// Reply is the response to a prompt.
type Reply struct {
	Node   string // the node that began the response
	Status int
	Err    error // of asking or reading
	Lines  []Line

	Text     string
	Reason   string // why it ended
	Tokens   int    // of the prompt and the response, as the last record reports them; 0 if it does not
	shape    string // what the records are, besides pieces of text
	ends     int    // terminal records
	Failures []string
	ids      map[string]bool

	Gap           time.Duration // the longest between two pieces of text
	Load, Prefill time.Duration // as the last record reports them
}

// Line is a line of a response, and when it arrived.
type Line struct {
	Text string
	At   time.Time
}

// read parses the response. It shares no code with the gateway.
func (p Prompt) read(r *Reply) {
	r.ids = map[string]bool{}
	var said strings.Builder
	var last time.Time
	var shape []string
	sequence, prompt, output := int64(-1), 0, 0
	for _, l := range r.Lines {
		text := strings.TrimSpace(strings.TrimPrefix(l.Text, "data:"))
		switch {
		case text == "" || strings.HasPrefix(text, "event:"):
			continue
		case text == "[DONE]":
			r.ends++
			continue
		case !gjson.Valid(text):
			r.Failures = append(r.Failures, "no record: "+text)
			continue
		}
		rec := gjson.Parse(text)
		kind := rec.Get("type").Str
		if e := rec.Get("error"); (e.Exists() && e.Type != gjson.Null) || kind == "error" || kind == "response.failed" {
			r.Failures = append(r.Failures, text)
		}
		piece := PieceOf(rec)
		said.WriteString(piece)
		if piece != "" && p.Stream {
			if !last.IsZero() {
				r.Gap = max(r.Gap, l.At.Sub(last))
			}
			last = l.At
		} else {
			shape = append(shape, kind)
		}
		if whole := rec.Get("text"); kind == "response.output_text.done" && whole.Str != said.String() {
			r.Failures = append(r.Failures, "the text as a whole is another than its pieces: "+text)
		}
		if n := rec.Get("sequence_number"); n.Exists() {
			if n.Int() != sequence+1 && sequence >= 0 {
				r.Failures = append(r.Failures, fmt.Sprintf("record %d follows record %d", n.Int(), sequence))
			}
			sequence = n.Int()
		}
		for _, place := range []string{"id", "message.id", "response.id", "item_id", "item.id", "output.0.id", "response.output.0.id"} {
			if id := rec.Get(place).Str; id != "" {
				r.ids[id] = true
			}
		}
		r.Reason = firstOf(rec, r.Reason, "done_reason", "choices.0.finish_reason",
			"delta.stop_reason", "stop_reason", "response.status", "status")
		for _, place := range []string{"prompt_eval_count", "usage.prompt_tokens", "usage.input_tokens", "response.usage.input_tokens"} {
			prompt = max(prompt, int(rec.Get(place).Int()+rec.Get("usage.cache_read_input_tokens").Int()))
		}
		for _, place := range []string{"eval_count", "usage.completion_tokens", "usage.output_tokens", "response.usage.output_tokens"} {
			output = max(output, int(rec.Get(place).Int()))
		}
		if d := rec.Get("load_duration"); d.Exists() {
			r.Load, r.Prefill = time.Duration(d.Int()), time.Duration(rec.Get("prompt_eval_duration").Int())
		}
		if rec.Get("done").Bool() || kind == "message_stop" || kind == "response.completed" || kind == "response.incomplete" ||
			(!p.Stream && r.Reason != "" && !rec.Get("done").Exists()) {
			r.ends++
		}
	}
	r.Text, r.shape = said.String(), strings.Join(shape, " ")
	r.Tokens = prompt + output
}

// PieceOf returns the text in a record, or in a whole response.
func PieceOf(rec gjson.Result) string {
	if kind := rec.Get("type").Str; strings.HasPrefix(kind, "response.") {
		if kind == "response.output_text.delta" {
			return rec.Get("delta").Str
		}
		return ""
	}
	return firstOf(rec, "", "response", "message.content", "choices.0.delta.content", "choices.0.message.content", "choices.0.text",
		"delta.text", "output.0.content.0.text", "content.0.text")
}

// firstOf returns the first string that is not empty, or the value of otherwise if all are empty.
func firstOf(rec gjson.Result, otherwise string, places ...string) string {
	for _, place := range places {
		if v := rec.Get(place); v.Type == gjson.String && v.Str != "" {
			return v.Str
		}
	}
	return otherwise
}

// Incomplete returns what is missing in a response, or "" if the response is complete.
func (r *Reply) Incomplete() string {
	switch {
	case r.Err != nil:
		return fmt.Sprintf("broke off after %d lines: %v", len(r.Lines), r.Err)
	case r.Status != http.StatusOK:
		return fmt.Sprintf("status %d: %.300v", r.Status, r.Failures)
	case len(r.Failures) > 0:
		return "failed: " + r.Failures[0]
	case r.ends != 1:
		return fmt.Sprintf("%d terminal records", r.ends)
	}
	return ""
}

// Differs returns how the reply differs from an undisturbed one, or "". Ids, times, and the division into pieces may differ.
func (r *Reply) Differs(want *Reply) string {
	if r.Text != want.Text {
		at := 0
		for at < min(len(r.Text), len(want.Text)) && r.Text[at] == want.Text[at] {
			at++
		}
		return fmt.Sprintf("the text differs from byte %d of %d on: %.40q, want %.40q", at, len(want.Text), r.Text[at:], want.Text[at:])
	}
	if r.Reason != want.Reason || r.Tokens != want.Tokens {
		return fmt.Sprintf("it ends by %q with %d tokens, want %q with %d", r.Reason, r.Tokens, want.Reason, want.Tokens)
	}
	if r.shape != want.shape {
		return fmt.Sprintf("its records are %q, want %q", r.shape, want.shape)
	}
	if len(r.ids) != len(want.ids) {
		return fmt.Sprintf("it has the ids %v, of one answer there are as many as in %v", r.ids, want.ids)
	}
	return ""
}
