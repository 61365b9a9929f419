package gateway

import (
	"bytes"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// transcript is the content of a response so far, so that another engine can resume from there.
type transcript struct {
	text, thinking []byte // escaped as in a JSON string
	tooLong        bool   // they are not kept any more
	foreign        bool   // a part is neither text, thinking nor a function's call
	calls          toolCalls

	pieces     int           // about how many tokens text and thinking have
	toolTokens int           // the same for the tool calls
	used       dialect.Usage // the counts of the whole response, as far as engines have reported them

	lastPiece []byte
	repeats   int // how many times in a row it has come
}

// toolCalls says what a response has of tool calls.
type toolCalls struct {
	whole bool // at least one
	half  bool // the beginning of one
}

// add keeps the text of a record, up to most bytes in all. before is the number of pieces when the record's engine began.
func (t *transcript) add(e dialect.Event, before int, most int64) {
	t.foreign = t.foreign || e.Foreign != nil
	t.pieces += e.Tokens()
	piece := e.Text
	if len(piece) == 0 {
		piece = e.Thinking
	}
	if len(piece) == 0 {
		return
	}
	if e.Output > 0 { // the engine counts the tokens itself
		t.pieces = max(t.pieces, before+e.Output)
	}
	if token := trimmed(piece); bytes.Equal(token, t.lastPiece) {
		t.repeats++
	} else {
		t.repeats = 1
		t.lastPiece = append(t.lastPiece[:0], token...)
	}
	if t.tooLong || int64(len(t.text)+len(t.thinking)+len(piece)) > most {
		t.tooLong, t.text, t.thinking = true, nil, nil
		return
	}
	t.text = append(t.text, e.Text...)
	t.thinking = append(t.thinking, e.Thinking...)
}

// halfRecord is a record that ends in the middle of a character. It waits for the next one: if the stream breaks there, the
// client must not have half a character. The numbers say how much it has added to the transcript.
type halfRecord struct {
	record                 []byte
	text, thinking, pieces int
}

// without returns the transcript as it was before such a record.
func (t transcript) without(half halfRecord) transcript {
	t.text, t.thinking = t.text[:len(t.text)-half.text], t.thinking[:len(t.thinking)-half.thinking]
	t.pieces -= half.pieces
	return t
}

// Ollama 0.33 ends a response after 30 equal tokens without an error, and Ollama 0.40 after 100 with one.
const (
	maxRepeats          = 30
	maxRepeatsWithError = 100
)

// trimmed cuts white space off an escaped text, as Ollama does before it compares tokens.
func trimmed(inside []byte) []byte {
	if bytes.IndexByte(inside, '\\') < 0 {
		return bytes.TrimSpace(inside)
	}
	return []byte(strings.TrimSpace(dialect.Unescape(inside)))
}
