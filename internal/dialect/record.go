// Package dialect knows the API formats in which the six generating routes respond; the code calls them forms. It splits a stream into
// records, says what each record means, and writes the rest of a broken response in the same format and with the same ids.
//
// The package only turns bytes into bytes and values. It does not declare the engines' types, so unknown members pass through
// unchanged. Only Asked.TranslateResponse, which translates a response, uses a clock and limits its input; elsewhere callers limit a
// record's length.
//
// A Tracker follows the records of a response, and remembers the ids, the open blocks and whatever else is needed to finish it. When
// the stream breaks, another node resumes it in one of two ways:
//
//   - It continues the text. A Continuation writes the new text and tool calls in the client's form.
//   - It regenerates the response from the beginning. A Replay drops the part that the client has, and rewrites the rest.
//
// Tracker.AppendEnd ends a response, and Tracker.AppendError aborts it. A Tracker also follows what it writes, so a response can be
// resumed more than once. An Aggregator collects a stream into one body, for non-streaming requests.
//
// routes.go has the table of all routes, and dead_runner.go the words with which Ollama reports a dead runner.
//
// Package translate converts requests between the formats. response.go and response_*.go translate a response of any format, while
// responses*.go implement OpenAI's Responses API.
//
// Invariants: a response has one last record. No character is lost or doubled. An id that the client has seen keeps its
// meaning. Start reading at Event, then Tracker.Follow, then codec.
package dialect

import (
	"bytes"
)

// Form is the API format of a route's requests and responses.
type Form uint8

// The forms, each named after its route.
const (
	Generate        Form = iota // /api/generate
	Chat                        // /api/chat
	ChatCompletions             // /v1/chat/completions
	Completions                 // /v1/completions
	Responses                   // /v1/responses
	Messages                    // /v1/messages
)

// isNDJSON reports whether a stream of this form has a JSON object on each line. The others are server-sent events.
func (f Form) isNDJSON() bool { return f == Generate || f == Chat }

// Split returns the length of the first whole record: a line with its newline, or an event with its blank line. It returns 0
// if there is none yet. When the stream has ended, the rest is its last record.
func (f Form) Split(data []byte) int {
	if f.isNDJSON() {
		return bytes.IndexByte(data, '\n') + 1
	}

	for start := 0; ; {
		n := bytes.IndexByte(data[start:], '\n')
		if n < 0 {
			return 0
		}
		isBlankLine := n == 0 || (n == 1 && data[start] == '\r')
		if isBlankLine {
			return start + n + 1
		}
		start += n + 1
	}
}

// Terminator returns the line end that a last record lacks.
func (f Form) Terminator(rec []byte) string {
	if f.isNDJSON() || bytes.HasSuffix(rec, []byte("\n")) {
		return "\n"
	}
	return "\n\n"
}

// Event is the content of one record. Its byte slices are parts of the record, so copy them if they must live longer.
type Event struct {
	Text     []byte // escaped, as it stands inside a JSON string
	Thinking []byte // escaped too
	// Half says that Text or Thinking ends in the middle of a character. If the caller holds such a record back until the next one
	// arrives, the client is never left with half a character when the stream breaks.
	Half     bool
	Tool     bool   // has a tool call, or a part of one
	ToolDone bool   // completes a tool call
	Calls    []Call // the calls of functions and their pieces; valid until the Tracker follows the next record
	Other    bool   // has any other content, such as a further choice, a refusal or an image
	Refusal  []byte // the text of a refusal, escaped
	Foreign  []byte // names a part of the response that the other forms lack, such as audio
	// Done marks the last record. A stream that ends without one is broken.
	Done   bool
	Reason string // why the generation ended, in the route's own word
	Stop   []byte // the stop sequence that ended it, escaped, if the engine tells that
	// Failed marks an error. Instead of one, Ollama may write an empty chunk without a model, and other engines a
	// Reason such as "abort". Message is the error's text, if it has one.
	Failed  bool
	Message string
	Garbage bool // the data is no record of this form
	Usage
	Logprobs  []byte // raw JSON
	CreatedAt []byte // of the /api forms, as it is written

	item []byte // Responses API only: the raw item that the record finishes, if it is neither text nor thinking
}

// isAbort reports whether the reason for a response's end means that the engine has given up.
func isAbort(reason string) bool {
	switch reason {
	case "error", "abort", "cancelled", "failed":
		return true
	}
	return false
}

// HasOutput reports whether a record carries a part of the response, or its end. Other records, such as comments or progress reports, only
// show that the engine is alive.
func (e *Event) HasOutput() bool {
	ends := e.Done || e.Failed
	return e.hasContent() || e.Other || ends
}

// hasContent reports whether a record has text, thinking, a tool call, log probabilities or a finish reason.
func (e *Event) hasContent() bool {
	hasTokens := len(e.Text)+len(e.Thinking) > 0 || e.Logprobs != nil
	return hasTokens || e.Tool || e.Reason != ""
}

// Tokens returns about how many tokens a record has: the number of its log probabilities, else 1 if it has text or thinking.
// Some chunks also count the tokens of the whole response so far, in Output.
func (e *Event) Tokens() (n int) {
	// Chat completions wrap the list in an object as "content", and completions as "tokens".
	list := e.Logprobs
	if len(list) > 0 && list[0] == '{' {
		list = member(e.Logprobs, "content")
		if list == nil {
			list = member(e.Logprobs, "tokens")
		}
	}

	for range elements(list) {
		n++
	}
	if n == 0 && len(e.Text)+len(e.Thinking) > 0 {
		return 1
	}
	return n
}
