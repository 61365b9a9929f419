package gateway

import (
	"bytes"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// transcript is the content of a response so far, so that another engine can resume from there.
type transcript struct {
	text, thinking  []byte // escaped as in a JSON string
	tooLong         bool   // text and thinking have outgrown their limit, and are no longer kept
	hasOtherContent bool   // the response has a part that is neither text, thinking nor a tool call
	calls           toolCalls

	tokens     int           // about how many tokens text and thinking have
	toolTokens int           // the same for the tool calls
	used       dialect.Usage // the counts of the whole response, as far as engines have reported them

	lastToken []byte // without the white space around it
	repeats   int    // how many times in a row lastToken has come
}

// Ollama aborts a model that generates the same token more than maxRepeats times in a row. By comparing transcript.repeats with this
// limit, the gateway tells such an end from a crash.
const maxRepeats = 100

// toolCalls says which tool calls a response has.
type toolCalls struct {
	whole dialect.Calls
	half  bool // a call has begun, and is not complete
}

func (c toolCalls) hasWhole() bool { return len(c.whole) > 0 }

// add appends the content of one record, which is a line or an event of the stream. earlierTokens is how many tokens other engines had
// generated before the present one took over. If the transcript outgrows maxBytes, it drops its text and only goes on counting.
func (t *transcript) add(e dialect.Event, earlierTokens int, maxBytes int64) {
	t.hasOtherContent = t.hasOtherContent || e.Foreign != nil
	t.tokens += e.Tokens()

	piece := e.Text
	if len(piece) == 0 {
		piece = e.Thinking
	}
	if len(piece) == 0 {
		return
	}

	// e.Tokens is only an estimate for one record. Some engines also report a running total, which corrects a sum that is too low.
	if engineTotal := e.Output; engineTotal > 0 {
		t.tokens = max(t.tokens, earlierTokens+engineTotal)
	}
	t.countRepeats(trimmed(piece))

	if t.tooLong || int64(len(t.text)+len(t.thinking)+len(piece)) > maxBytes {
		t.tooLong = true
		t.text = nil
		t.thinking = nil
		return
	}
	t.text = append(t.text, e.Text...)
	t.thinking = append(t.thinking, e.Thinking...)
}

// countRepeats extends the run of equal tokens, or begins a new one.
func (t *transcript) countRepeats(token []byte) {
	if bytes.Equal(token, t.lastToken) {
		t.repeats++
		return
	}
	t.repeats = 1
	t.lastToken = append(t.lastToken[:0], token...)
}

// halfRecord is a record that ends in the middle of a character. It waits for the next one: if the stream breaks there, the
// client must not have half a character. The numbers say how much it has added to the transcript.
type halfRecord struct {
	record                 []byte
	text, thinking, tokens int
}

// without returns the transcript as it was before such a record.
func (t transcript) without(half halfRecord) transcript {
	t.text = t.text[:len(t.text)-half.text]
	t.thinking = t.thinking[:len(t.thinking)-half.thinking]
	t.tokens -= half.tokens
	return t
}

// trimmed cuts white space off an escaped text, as Ollama does before it compares tokens.
func trimmed(escaped []byte) []byte {
	if bytes.IndexByte(escaped, '\\') < 0 {
		return bytes.TrimSpace(escaped)
	}
	return []byte(strings.TrimSpace(dialect.Unescape(escaped)))
}
