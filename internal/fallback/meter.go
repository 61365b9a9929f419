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
	maxBytesPerToken = 16 // of any text
	tokensPerImage   = 1000
	// maxTokensPerSecond is more than the fastest providers generate for one choice.
	maxTokensPerSecond = 5000
	// unseenTokens is how many tokens a fallback provider may count that nobody sees here: a file behind a URL, search results, an earlier
	// response, hidden reasoning. It is about the largest context window.
	unseenTokens = 1 << 20
	// maxKept bounds one record of a stream, and the part of another response that is searched for counts.
	maxKept = 4 << 20
)

// meter counts the tokens of one request and its response. It collects the counts that the provider reports, and also estimates them
// from the bytes, because a provider's counts may be missing or false. A record is one line or one event of a streamed response.
type meter struct {
	prompt    int64        // estimated tokens of the prompt
	sent      int64        // bytes of the request
	reserved  int64        // tokens that the request costs in the worst case
	free      bool         // no model has worked, so the request costs nothing
	form      dialect.Form // the API format
	generates bool         // the route generates text

	tracker     *dialect.Tracker // parses the records; nil if the response is not a stream
	kept        []byte           // the beginning of the next record, or of the whole response
	received    int64            // bytes of the response
	text        int64            // bytes of text, thinking and tool calls
	textRecords int64            // records that had text, thinking or tool calls
	reported    dialect.Usage    // the provider's own counts
	done        bool             // the response is complete
	truncated   bool             // it has ended at its limit of tokens
}

func newMeter(r *http.Request, o *order, reserved int64) *meter {
	m := &meter{sent: max(r.ContentLength, 0), reserved: reserved}
	m.form, m.generates = dialect.FormOf(r.URL.Path)

	// A request such as /api/show runs no model.
	request := cluster.RequestOf(r.Context())
	if request == nil {
		m.free = true
		return m
	}

	// If the size of the prompt is unknown, the size of the body stands in for it, unless that is a file upload.
	size := int64(request.PromptBytes)
	if size == 0 && !strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
		size = m.sent - int64(request.ImageBytes)
	}
	textTokens := max(1, size/dialect.BytesPerToken)
	imageTokens := int64(request.Images) * tokensPerImage
	m.prompt = min(textTokens+imageTokens, o.prompt)
	return m
}

// begin finds out from the header of a successful response whether it is a stream.
func (m *meter) begin(resp *http.Response) {
	if m.generates && dialect.HasStreamType(resp.Header) {
		m.tracker = dialect.NewTracker(m.form, false)

		// The length may change, because records are filtered on their way to the client.
		resp.Header.Del("Content-Length")
		resp.ContentLength = -1
	}
}

func (m *meter) isStream() bool { return m.tracker != nil }

// read takes the next bytes of the response, and hands them to the filter. last says that they are the end of the response.
// hasContent is false for bytes that only keep a connection open.
func (m *meter) read(p []byte, last bool, to *filter) (hasContent bool, err error) {
	m.received += int64(len(p))
	if !m.isStream() {
		room := maxKept - len(m.kept)
		m.kept = append(m.kept, p[:min(len(p), room)]...)
		if last && !m.done {
			m.readWhole()
		}
		to.ready = append(to.ready, p...)
		return len(bytes.TrimSpace(p)) > 0, nil
	}

	m.kept = append(m.kept, p...)
	rest := m.kept
	for len(rest) > 0 {
		// An incomplete record waits for its rest, unless the response ends here.
		n := m.form.Split(rest)
		if n == 0 {
			if !last {
				break
			}
			n = len(rest)
		}
		record := rest[:n]
		rest = rest[n:]

		if m.readRecord(record) {
			hasContent = true
		}
		closing := m.truncated || (m.tracker.Finished() && !m.done)
		to.add(record, closing)
	}

	m.kept = append(m.kept[:0], rest...)
	if len(m.kept)+len(to.held) > maxKept {
		return hasContent, bounded.TooLarge(maxKept)
	}
	return hasContent, nil
}

// readRecord counts one record of a stream.
func (m *meter) readRecord(rec []byte) (hasContent bool) {
	e := m.tracker.Follow(rec)
	m.text += int64(len(e.Text) + len(e.Thinking))
	if e.Tool || e.Other {
		m.text += textBytes(rec, "arguments", "partial_json", "delta", "content", "refusal")
	}
	if len(e.Text)+len(e.Thinking) > 0 || e.Tool || e.Other {
		m.textRecords++
	}

	// A record without token counts leaves the earlier ones in place.
	m.reported.Prompt = cmp.Or(e.Prompt, m.reported.Prompt)
	m.reported.Output = cmp.Or(e.Output, m.reported.Output)
	if e.Output > 0 {
		m.readTotal(rec)
	}

	m.done = m.done || e.Done
	m.truncated = m.truncated || dialect.OllamaReason(e.Reason) == "length"
	return e.HasOutput()
}

// readWhole counts a complete response that is not a stream, unless it was too long to be kept.
func (m *meter) readWhole() {
	m.done = true
	if m.received > maxKept {
		return
	}
	if !m.generates {
		m.reported = dialect.OtherUsage(m.kept)
		return
	}

	m.reported = m.form.Usage(m.kept)
	m.readTotal(m.kept)
	m.text = textBytes(m.kept, "content", "text", "response", "thinking", "reasoning", "reasoning_content", "arguments")

	reasons := gjson.GetManyBytes(m.kept, "done_reason", "choices.0.finish_reason", "stop_reason", "incomplete_details.reason")
	for _, reason := range reasons {
		m.truncated = m.truncated || dialect.OllamaReason(reason.Str) == "length"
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
	// Data that is not JSON gives a nil value, which has no strings.
	start := max(0, bytes.IndexByte(data, '{'))
	value, _, _ := rawjson.First(data[start:])
	value.Strings(func(key rawjson.Escaped, text rawjson.Value) {
		if slices.ContainsFunc(keys, key.Is) {
			sum += int64(len(text.Inside()))
		}
	})
	return sum
}

// estimateOutput estimates the tokens of the response so far.
func (m *meter) estimateOutput() int64 {
	switch {
	case !m.generates:
		return 0
	case !m.isStream() && (!m.done || m.received > maxKept):
		// The body has not been parsed, so only its size is known.
		return m.received / dialect.BytesPerToken
	case m.text <= m.textRecords*2*dialect.BytesPerToken:
		// The records are so short that each is taken for one token.
		return m.textRecords
	}
	return max(m.textRecords, m.text/dialect.BytesPerToken)
}

// soFar estimates the tokens of prompt and response.
func (m *meter) soFar() int64 {
	if m.free {
		return 0
	}
	return m.prompt + m.estimateOutput()
}

// total returns the tokens of prompt and response. Each is the fallback provider's own count if that is plausible, and else the estimate.
// implausible says that one of the provider's counts is surely false.
func (m *meter) total() (tokens int64, implausible bool) {
	if m.free {
		return 0, false
	}
	prompt, promptImplausible := m.promptTokens()
	output, outputImplausible := m.outputTokens()
	return prompt + output, promptImplausible || outputImplausible
}

// promptTokens is the prompt's part of total.
func (m *meter) promptTokens() (tokens int64, implausible bool) {
	reported := int64(m.reported.Prompt)
	if reported > m.sent+unseenTokens {
		return m.prompt, true
	}

	// A count that is too low for the prompt's size need not be false. The provider may have truncated the prompt, or left out what
	// it had cached.
	promptBytes := m.prompt * dialect.BytesPerToken
	if reported*maxBytesPerToken < promptBytes {
		return m.prompt, false
	}
	return reported, false
}

// outputTokens is the response's part of total.
func (m *meter) outputTokens() (tokens int64, implausible bool) {
	reported := int64(m.reported.Output)
	isFinal := m.done && reported != 0
	tooMany := reported > max(m.received, m.reserved)+unseenTokens
	tooFew := reported < max(m.textRecords/2, m.text/maxBytesPerToken)
	if tooMany || (isFinal && tooFew) {
		return m.estimateOutput(), true
	}

	if reported <= 0 || !m.done {
		return max(reported, m.estimateOutput()), false
	}
	return reported, false
}
