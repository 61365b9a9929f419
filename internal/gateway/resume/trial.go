package resume

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// The parts of a trial's conversation.
const (
	trialQuestion = `{"role":"user","content":"?"}`
	trialCall     = `{"role":"assistant","content":"","tool_calls":[{"id":"c","function":{"name":"f","arguments":{}}}]},` +
		`{"role":"tool","content":"!","tool_name":"f","tool_call_id":"c"}`
	trialTools = `[{"type":"function","function":{"name":"f","description":"f","parameters":{"type":"object","properties":{}}}}]`
)

// Trial returns a request for /api/chat that shows whether an Ollama's template leaves a last message of the assistant open. It renders
// a short conversation that ends as the client's does, with the sentinel for the text. The client's own conversation would not do:
// two of the routes cannot render, and a newer Ollama converts requests that this program's converters refuse.
func Trial(a Response, f Facts) (rawjson.Pieces, error) {
	r, err := read(a.Path, a.Body, f)
	if err != nil {
		return nil, err
	}
	messages := []string{trialQuestion}
	if r.tools && r.endsWithResult() {
		messages = append(messages, trialCall)
	}
	thought := ""
	if a.Thinking != "" {
		thought = "."
	}
	messages = append(messages, begunMessage(dialect.ChatRoute, sentinel+trailingSpace(a.Text), thought))
	fields := append(a.onlyRendered(), field("messages", "["+strings.Join(messages, ",")+"]"))
	if r.path == dialect.ChatRoute { // other options would load the model again
		return rawjson.With(r.Object, fields...), nil
	}
	if r.tools {
		fields = append(fields, field("tools", trialTools))
	}
	if thought != "" {
		fields = append(fields, field("think", "true"))
	} else if r.forbidsThinking() {
		fields = append(fields, field("think", "false"))
	}
	return rawjson.With([]byte(`{"model":"`+string(r.Get("model").Inside())+`"}`), fields...), nil
}

// endsWithResult tells whether the conversation's last message is the result of a tool.
func (r *request) endsWithResult() bool {
	if r.path == dialect.ResponsesRoute {
		return lastOf(r.Get("input")).Get("call_id").IsString()
	}
	last := lastOf(r.Get("messages"))
	return last.Get("role").Inside().Is("tool") || lastOf(last.Get("content")).Get("type").Inside().Is("tool_result")
}

func trailingSpace(text string) string {
	return text[len(strings.TrimRightFunc(text, unicode.IsSpace)):]
}

// Seam repairs the white space between the client's text and the rest. Many templates trim it from a message's end, and some add their
// own. The zero value changes nothing.
type Seam struct {
	had   int    // characters of white space at the end of the client's text
	added string // what the model sees there
}

// ReadTrial returns the Seam that the rendering of a Trial shows, or an error if the template ends the message.
func ReadTrial(a Response, trial Rendering) (Seam, error) {
	_, after, found := strings.Cut(trial.Text.String(), sentinel)
	if !found || strings.TrimSpace(after) != "" {
		return Seam{}, errors.New("continue the assistant message: the template closes it")
	}
	return Seam{had: utf8.RuneCountInString(trailingSpace(a.Text)), added: after}, nil
}

// Join returns what the client gets of the rest's next piece of text. Both are escaped.
func (s *Seam) Join(piece []byte) []byte {
	if *s == (Seam{}) || len(piece) == 0 {
		return piece
	}
	text := s.added + dialect.Unescape(piece)
	for s.added = ""; s.had > 0 && text != ""; s.had-- {
		first, size := utf8.DecodeRuneInString(text)
		if !unicode.IsSpace(first) {
			s.had = 0
			break
		}
		text = text[size:]
	}
	return rawjson.Quote(text).Inside()
}
