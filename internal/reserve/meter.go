package reserve

import (
	"bytes"
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/bounded"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/rawjson"
)

const (
	bytesPerToken     = 4  // of usual text
	mostBytesPerToken = 16 // of any text
	tokensPerImage    = 1000
	// An answer is expected to have usualAnswer tokens, or as many as its request allows, up to longAnswer.
	usualAnswer = 1024
	longAnswer  = 8192
	// unseenTokens is how many tokens a reserve may count that nobody sees here: a template, pictures, hidden reasoning.
	unseenTokens = 1 << 16
	// maxKept bounds one record of a stream, and the part of another answer that is searched for counts.
	maxKept = 4 << 20
)

// meter counts the tokens of one request and its answer.
type meter struct {
	prompt   int64 // estimated
	sent     int64 // bytes of the request
	limit    int64 // of the answer's tokens; 0 means none
	free     bool  // no model has worked
	form     dialect.Form
	writes   bool             // the route generates text
	tracker  *dialect.Tracker // nil if the answer is no stream
	kept     []byte           // the beginning of the next record, or of the whole answer
	received int64            // bytes
	text     int64            // bytes of text, thinking and tool calls
	pieces   int64            // records with these
	told     dialect.Usage
	done     bool // the answer is complete
}

func newMeter(r *http.Request) *meter {
	m := &meter{sent: max(r.ContentLength, 0)}
	m.form, m.writes = dialect.FormOf(r.URL.Path)
	asked := cluster.RequestOf(r.Context())
	if m.free = asked == nil; m.free { // such as /api/show
		return m
	}
	size := int64(asked.PromptBytes)
	if size == 0 && !strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
		size = m.sent - int64(asked.ImageBytes)
	}
	m.prompt, m.limit = max(1, size/bytesPerToken)+int64(asked.Images)*tokensPerImage, int64(max(asked.MaxTokens, 0))
	return m
}

// expected returns the probable tokens of prompt and answer.
func (m *meter) expected() int64 {
	if m.free || !m.writes {
		return m.prompt
	}
	return m.prompt + min(cmp.Or(m.limit, usualAnswer), longAnswer)
}

// begin takes the header of a good response.
func (m *meter) begin(h http.Header) {
	kind := h.Get("Content-Type")
	if m.writes && (strings.HasPrefix(kind, "text/event-stream") || strings.HasPrefix(kind, "application/x-ndjson")) {
		m.tracker = dialect.NewTracker(m.form, false)
	}
}

// read takes the next bytes of the response. said is false for bytes that only keep a connection open.
func (m *meter) read(p []byte, last bool) (said bool, err error) {
	m.received += int64(len(p))
	if m.tracker == nil {
		m.kept = append(m.kept, p[:min(len(p), maxKept-len(m.kept))]...)
		if last && !m.done {
			m.readWhole()
		}
		return len(bytes.TrimSpace(p)) > 0, nil
	}
	m.kept = append(m.kept, p...)
	rest := m.kept
	for len(rest) > 0 {
		n := m.form.Split(rest)
		if n == 0 && !last {
			break
		}
		n = cmp.Or(n, len(rest))
		said = m.readRecord(rest[:n]) || said
		rest = rest[n:]
	}
	if m.kept = append(m.kept[:0], rest...); len(m.kept) > maxKept {
		return said, bounded.TooLarge(maxKept)
	}
	return said, nil
}

func (m *meter) readRecord(rec []byte) (said bool) {
	e := m.tracker.Follow(rec)
	m.text += int64(len(e.Text) + len(e.Thinking))
	if e.Tool || e.Other {
		m.text += textBytes(rec, "arguments", "partial_json", "delta", "content", "refusal")
	}
	if len(e.Text)+len(e.Thinking) > 0 || e.Tool || e.Other {
		m.pieces++
	}
	m.told.Prompt, m.told.Output = cmp.Or(e.Prompt, m.told.Prompt), cmp.Or(e.Output, m.told.Output)
	m.done = m.done || e.Done
	return e.Says()
}

// readWhole reads an answer of one body.
func (m *meter) readWhole() {
	m.done = true
	switch {
	case m.received > maxKept:
	case m.writes:
		m.told = m.form.Usage(m.kept)
		m.text = textBytes(m.kept, "content", "text", "response", "thinking", "reasoning", "reasoning_content", "arguments")
	default:
		for _, path := range []string{"usage.total_tokens", "usage.prompt_tokens", "prompt_eval_count"} {
			m.told.Prompt = cmp.Or(m.told.Prompt, int(gjson.GetBytes(m.kept, path).Int()))
		}
	}
}

// textBytes returns the length of the strings with one of the keys, at any depth of the JSON in a record or a body.
func textBytes(data []byte, keys ...string) (sum int64) {
	value, _, _ := rawjson.First(data[max(0, bytes.IndexByte(data, '{')):]) // nil if it is no JSON
	value.Strings(func(key rawjson.Escaped, text rawjson.Value) {
		if slices.ContainsFunc(keys, key.Is) {
			sum += int64(len(text.Inside()))
		}
	})
	return sum
}

// output estimates the tokens of the answer so far.
func (m *meter) output() int64 {
	switch {
	case !m.writes:
		return 0
	case m.tracker == nil && (!m.done || m.received > maxKept):
		return m.received / bytesPerToken
	case m.text <= m.pieces*2*bytesPerToken: // a record has one token
		return m.pieces
	}
	return max(m.pieces, m.text/bytesPerToken)
}

// soFar estimates the tokens of prompt and answer.
func (m *meter) soFar() int64 {
	if m.free {
		return 0
	}
	return m.prompt + m.output()
}

// total returns the tokens of prompt and answer. Each is the reserve's own count if that can be true, and else the estimate. lied says
// that a count is surely false. A small count of the prompt is not: the reserve may have cut the prompt, or left out what it had cached.
func (m *meter) total() (tokens int64, lied bool) {
	if m.free {
		return 0, false
	}
	prompt, output := int64(m.told.Prompt), int64(m.told.Output)
	if tooMany := prompt > m.sent+unseenTokens; tooMany || prompt*mostBytesPerToken < m.prompt*bytesPerToken {
		prompt, lied = m.prompt, tooMany
	}
	tooMany, tooFew := output > m.received+unseenTokens, output < max(m.pieces/2, m.text/mostBytesPerToken)
	switch {
	case tooMany, tooFew && output != 0 && m.done:
		output, lied = m.output(), true
	case output <= 0, !m.done:
		output = max(output, m.output())
	}
	return prompt + output, lied
}
