package fallback

import (
	"bytes"
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

const (
	mostBytesPerToken = 16 // of any text
	tokensPerImage    = 1000
	// mostTokensPerSecond is more than the fastest providers generate for one choice.
	mostTokensPerSecond = 5000
	// unseenTokens is how many tokens a fallback provider may count that nobody sees here: a file behind a URL, search results, an earlier
	// response, hidden reasoning. It is about the largest context window.
	unseenTokens = 1 << 20
	// maxKept bounds one record of a stream, and the part of another response that is searched for counts.
	maxKept = 4 << 20
)

// meter counts the tokens of one request and its response.
type meter struct {
	prompt    int64 // estimated
	sent      int64 // bytes of the request
	reserved  int64 // tokens
	free      bool  // no model has worked
	form      dialect.Form
	generates bool             // the route generates text
	tracker   *dialect.Tracker // nil if the response is no stream
	kept      []byte           // the beginning of the next record, or of the whole response
	received  int64            // bytes
	text      int64            // bytes of text, thinking and tool calls
	pieces    int64            // records with these
	reported  dialect.Usage
	done      bool // the response is complete
	truncated bool // it has ended at its limit of tokens
}

func newMeter(r *http.Request, o *order, reserved int64) *meter {
	m := &meter{sent: max(r.ContentLength, 0), reserved: reserved}
	m.form, m.generates = dialect.FormOf(r.URL.Path)
	asked := cluster.RequestOf(r.Context())
	if m.free = asked == nil; m.free { // such as /api/show
		return m
	}
	size := int64(asked.PromptBytes)
	if size == 0 && !strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
		size = m.sent - int64(asked.ImageBytes)
	}
	m.prompt = min(max(1, size/dialect.BytesPerToken)+int64(asked.Images)*tokensPerImage, o.prompt)
	return m
}

// begin takes the header of a good response.
func (m *meter) begin(resp *http.Response) {
	kind := resp.Header.Get("Content-Type")
	if m.generates && (strings.HasPrefix(kind, "text/event-stream") || strings.HasPrefix(kind, "application/x-ndjson")) {
		m.tracker = dialect.NewTracker(m.form, false)
		resp.Header.Del("Content-Length") // the filter may change it
		resp.ContentLength = -1
	}
}

// read takes the next bytes of the response, and hands them to the filter. said is false for bytes that only keep a connection open.
func (m *meter) read(p []byte, last bool, to *filter) (said bool, err error) {
	m.received += int64(len(p))
	if m.tracker == nil {
		m.kept = append(m.kept, p[:min(len(p), maxKept-len(m.kept))]...)
		if last && !m.done {
			m.readWhole()
		}
		to.ready = append(to.ready, p...)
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
		to.add(rest[:n], m.truncated || (m.tracker.Finished() && !m.done))
		rest = rest[n:]
	}
	if m.kept = append(m.kept[:0], rest...); len(m.kept)+len(to.held) > maxKept {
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
	m.reported.Prompt, m.reported.Output = cmp.Or(e.Prompt, m.reported.Prompt), cmp.Or(e.Output, m.reported.Output)
	if e.Output > 0 {
		m.readTotal(rec)
	}
	m.done = m.done || e.Done
	m.truncated = m.truncated || dialect.OllamaReason(e.Reason) == "length"
	return e.Says()
}

// readWhole reads a response of one body.
func (m *meter) readWhole() {
	m.done = true
	switch {
	case m.received > maxKept:
	case m.generates:
		m.reported = m.form.Usage(m.kept)
		m.readTotal(m.kept)
		for _, reason := range gjson.GetManyBytes(
			m.kept, "done_reason", "choices.0.finish_reason", "stop_reason", "incomplete_details.reason",
		) {
			m.truncated = m.truncated || dialect.OllamaReason(reason.Str) == "length"
		}
		m.text = textBytes(m.kept, "content", "text", "response", "thinking", "reasoning", "reasoning_content", "arguments")
	default:
		m.reported = dialect.OtherUsage(m.kept)
	}
}

// readTotal counts the reasoning that some providers leave out of the output tokens, but not out of the total.
func (m *meter) readTotal(data []byte) {
	if total := dialect.TotalTokens(data); total > 0 && m.reported.Prompt > 0 {
		m.reported.Output = max(m.reported.Output, total-m.reported.Prompt)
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

// output estimates the tokens of the response so far.
func (m *meter) output() int64 {
	switch {
	case !m.generates:
		return 0
	case m.tracker == nil && (!m.done || m.received > maxKept):
		return m.received / dialect.BytesPerToken
	case m.text <= m.pieces*2*dialect.BytesPerToken: // a record has one token
		return m.pieces
	}
	return max(m.pieces, m.text/dialect.BytesPerToken)
}

// soFar estimates the tokens of prompt and response.
func (m *meter) soFar() int64 {
	if m.free {
		return 0
	}
	return m.prompt + m.output()
}

// total returns the tokens of prompt and response. Each is the fallback provider's own count if that is plausible, and else the estimate.
// lied says that a count is surely false. A small count of the prompt is not: the fallback provider may have truncated the prompt, or
// left out what it had cached.
func (m *meter) total() (tokens int64, lied bool) {
	if m.free {
		return 0, false
	}
	prompt, output := int64(m.reported.Prompt), int64(m.reported.Output)
	if tooMany := prompt > m.sent+unseenTokens; tooMany || prompt*mostBytesPerToken < m.prompt*dialect.BytesPerToken {
		prompt, lied = m.prompt, tooMany
	}
	tooMany, tooFew := output > max(m.received, m.reserved)+unseenTokens, output < max(m.pieces/2, m.text/mostBytesPerToken)
	switch {
	case tooMany, tooFew && output != 0 && m.done:
		output, lied = m.output(), true
	case output <= 0, !m.done:
		output = max(output, m.output())
	}
	return prompt + output, lied
}
