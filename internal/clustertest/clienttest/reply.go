package clienttest

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tidwall/gjson"
)

// Reply is the response to a prompt. It consists of records, which are the JSON objects of a stream, or else the whole body.
type Reply struct {
	Node   string // the node that began the response
	Status int
	Err    error // error of sending the request or reading the response
	Lines  []Line

	Text     string
	Reason   string          // why it ended
	Tokens   int             // of the prompt and the response, as the last record reports them; 0 if it does not
	shape    string          // the types of the records in their order, without the streamed pieces of text
	ends     int             // number of terminal records
	Failures []string        // error records, and violations of the API format
	ids      map[string]bool // all IDs that the records contain

	Gap           time.Duration // the longest time between two pieces of text
	Load, Prefill time.Duration // as the last record reports them
}

// Line is a line of a response, and when it arrived.
type Line struct {
	Text string
	At   time.Time
}

// The JSON paths at which the API formats of Ollama, OpenAI and Anthropic put the same information.
var (
	idPaths          = []string{"id", "message.id", "response.id", "item_id", "item.id", "output.0.id", "response.output.0.id"}
	reasonPaths      = []string{"done_reason", "choices.0.finish_reason", "delta.stop_reason", "stop_reason", "response.status", "status"}
	promptTokenPaths = []string{"prompt_eval_count", "usage.prompt_tokens", "usage.input_tokens", "response.usage.input_tokens"}
	outputTokenPaths = []string{"eval_count", "usage.completion_tokens", "usage.output_tokens", "response.usage.output_tokens"}
	textPaths        = []string{
		"response", "message.content", "choices.0.delta.content", "choices.0.message.content", "choices.0.text",
		"delta.text", "output.0.content.0.text", "content.0.text",
	}
)

// parse fills in a Reply from its Lines. It shares no code with the gateway.
func (p Prompt) parse(r *Reply) {
	r.ids = map[string]bool{}
	parser := replyParser{reply: r, streams: p.Stream, sequence: -1}
	for _, line := range r.Lines {
		parser.parseLine(line)
	}

	r.Text = parser.text.String()
	r.shape = strings.Join(parser.shape, " ")
	r.Tokens = parser.promptTokens + parser.outputTokens
}

// replyParser collects what the lines of one response have said so far.
type replyParser struct {
	reply   *Reply
	streams bool

	text         strings.Builder
	lastPieceAt  time.Time
	shape        []string
	sequence     int64 // the last sequence_number; -1 before the first
	promptTokens int
	outputTokens int
}

// parseLine parses one line, which may be plain JSON or a part of a server-sent event.
func (p *replyParser) parseLine(line Line) {
	data := strings.TrimSpace(strings.TrimPrefix(line.Text, "data:"))
	isComment := strings.HasPrefix(line.Text, ":") // such as a keep-alive
	if data == "" || isComment || strings.HasPrefix(data, "event:") {
		return
	}
	if data == "[DONE]" {
		p.reply.ends++
		return
	}
	if !gjson.Valid(data) {
		p.fail("no record: " + data)
		return
	}

	rec := gjson.Parse(data)
	p.addText(rec, line.At)
	p.check(rec, data)
	p.addMetadata(rec)
	if p.isTerminal(rec) {
		p.reply.ends++
	}
}

// addText appends the record's text. It measures the gap before a streamed piece of text, and notes the type of any other record.
func (p *replyParser) addText(rec gjson.Result, at time.Time) {
	piece := PieceOf(rec)
	p.text.WriteString(piece)
	if piece == "" || !p.streams {
		p.shape = append(p.shape, rec.Get("type").Str)
		return
	}

	if !p.lastPieceAt.IsZero() {
		p.reply.Gap = max(p.reply.Gap, at.Sub(p.lastPieceAt))
	}
	p.lastPieceAt = at
}

// check adds a failure if the record, whose JSON is data, is an error or does not fit the records before it.
func (p *replyParser) check(rec gjson.Result, data string) {
	kind := rec.Get("type").Str
	errorField := rec.Get("error")
	hasError := errorField.Exists() && errorField.Type != gjson.Null
	if hasError || kind == "error" || kind == "response.failed" {
		p.fail(data)
	}

	// A stream of /v1/responses repeats the whole text at its end, and numbers its records.
	if kind == "response.output_text.done" && rec.Get("text").Str != p.text.String() {
		p.fail("the text as a whole is another than its pieces: " + data)
	}
	if n := rec.Get("sequence_number"); n.Exists() {
		if p.sequence >= 0 && n.Int() != p.sequence+1 {
			p.fail(fmt.Sprintf("record %d follows record %d", n.Int(), p.sequence))
		}
		p.sequence = n.Int()
	}
}

// addMetadata takes the IDs, the finish reason, the token counts and the durations from a record.
func (p *replyParser) addMetadata(rec gjson.Result) {
	for _, path := range idPaths {
		if id := rec.Get(path).Str; id != "" {
			p.reply.ids[id] = true
		}
	}
	if reason := firstString(rec, reasonPaths); reason != "" {
		p.reply.Reason = reason
	}

	// Anthropic's format counts the cached tokens apart from the rest of the prompt.
	cached := rec.Get("usage.cache_read_input_tokens").Int()
	for _, path := range promptTokenPaths {
		p.promptTokens = max(p.promptTokens, int(rec.Get(path).Int()+cached))
	}
	for _, path := range outputTokenPaths {
		p.outputTokens = max(p.outputTokens, int(rec.Get(path).Int()))
	}

	if load := rec.Get("load_duration"); load.Exists() {
		p.reply.Load = time.Duration(load.Int())
		p.reply.Prefill = time.Duration(rec.Get("prompt_eval_duration").Int())
	}
}

// isTerminal reports whether a record marks the end of the response.
func (p *replyParser) isTerminal(rec gjson.Result) bool {
	switch rec.Get("type").Str {
	case "message_stop", "response.completed", "response.incomplete":
		return true
	}
	if done := rec.Get("done"); done.Exists() {
		return done.Bool()
	}

	// On /v1, a response that is not streamed is complete if it has a finish reason.
	return !p.streams && p.reply.Reason != ""
}

func (p *replyParser) fail(failure string) { p.reply.Failures = append(p.reply.Failures, failure) }

// PieceOf returns the text in a record, or in a whole response.
func PieceOf(rec gjson.Result) string {
	// In a stream of /v1/responses, only the deltas have new text.
	if kind := rec.Get("type").Str; strings.HasPrefix(kind, "response.") {
		if kind == "response.output_text.delta" {
			return rec.Get("delta").Str
		}
		return ""
	}
	return firstString(rec, textPaths)
}

// firstString returns the first string at one of the paths that is not empty, or "".
func firstString(rec gjson.Result, paths []string) string {
	for _, path := range paths {
		if v := rec.Get(path); v.Type == gjson.String && v.Str != "" {
			return v.Str
		}
	}
	return ""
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
