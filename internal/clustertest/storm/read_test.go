package storm_test

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// response is what a client has parsed from the bytes that it received, in any API format.
type response struct {
	text, thinking string
	calls          []call
	vectors        []string // each as JSON
	reason         string   // why the response ended, in the words of its format
	prompt, output int      // tokens
	firstFigure    int      // the length of the prompt with which a stream on /v1/messages began

	ended   bool   // it has had its last record
	failure string // the error that ended it
}

// call is a tool call.
type call struct{ name, arguments string }

// reader reads one response. It is strict, and shares no code with the product, so that one mistake cannot hide another.
type reader struct {
	response
	problems []error
	same     map[string]string // values that must not change within the response

	records int             // so far
	block   string          // the type of the open block of /v1/messages; "" between blocks
	blocks  int             // of /v1/messages, that were closed
	items   map[string]bool // the ids of the items of /v1/responses
}

// format reads the responses of one route.
type format struct {
	events bool // its streams are server-sent events, and not lines of JSON
	named  bool // each event has a name
	record func(*reader, gjson.Result)
	body   func(*reader, gjson.Result)
}

var formats = map[string]format{
	chatRoute:            {record: (*reader).ollamaRecord, body: (*reader).ollamaRecord},
	generateRoute:        {record: (*reader).ollamaRecord, body: (*reader).ollamaRecord},
	chatCompletionsRoute: {events: true, record: (*reader).chunk, body: (*reader).completion},
	completionsRoute:     {events: true, record: (*reader).chunk, body: (*reader).completion},
	messagesRoute:        {events: true, named: true, record: (*reader).messageEvent, body: (*reader).message},
	responsesRoute:       {events: true, named: true, record: (*reader).responseEvent, body: (*reader).responseBody},
	embedRoute:           {body: (*reader).ollamaEmbeddings},
	embeddingsRoute:      {body: (*reader).openAIEmbeddings},
}

// readStream reads the complete records of a stream. The error says how they break the route's format.
func readStream(route, body string) (response, error) {
	r, f, separator := &reader{}, formats[route], "\n"
	if f.events {
		separator = "\n\n"
	}
	for {
		record, rest, complete := strings.Cut(body, separator)
		r.require(!r.ended || body == "", "%q follows the last record", body)
		if !complete || r.ended {
			return r.response, errors.Join(r.problems...)
		}
		if f.events {
			r.event(f, record)
		} else {
			f.record(r, r.parse(record))
		}
		body = rest
	}
}

// readBody reads a response that is not streamed.
func readBody(route, body string) (response, error) {
	r := &reader{}
	formats[route].body(r, r.parse(body))
	r.require(r.failure == "", "an error has status 200")
	return r.response, errors.Join(r.problems...)
}

// readError reads the body of a response whose status is an error.
func readError(route, body string) (response, error) {
	r := &reader{}
	value := r.parse(body)
	switch {
	case route == messagesRoute:
		r.require(value.Get("type").Str == "error", "the error's type is not error")
		r.fail(value.Get("error.message"))
	case strings.HasPrefix(route, "/v1/"):
		r.fail(value.Get("error.message"))
	default:
		r.fail(value.Get("error"))
	}
	return r.response, errors.Join(r.problems...)
}

// event reads one server-sent event.
func (r *reader) event(f format, record string) {
	var name, data string
	for line := range strings.SplitSeq(record, "\n") {
		switch field, value, _ := strings.Cut(line, ": "); {
		case strings.HasPrefix(line, ":"): // a keep-alive
		case field == "event" && name == "":
			name = value
		case field == "data" && data == "":
			data = value
		default:
			r.require(false, "an event has the line %q", line)
		}
	}
	if data == "[DONE]" && !f.named {
		r.require(r.reason != "", "[DONE] comes without a finish reason")
		r.ended = true
		return
	}
	value := r.parse(data)
	r.require(!f.named || name == value.Get("type").Str, "the event %q has the data %s", name, data)
	f.record(r, value)
	r.records++
}

func (r *reader) parse(text string) gjson.Result {
	value := gjson.Parse(text)
	r.require(gjson.Valid(text) && utf8.ValidString(text) && value.IsObject(), "%q is not a JSON object", text)
	return value
}

func (r *reader) require(holds bool, format string, args ...any) {
	if !holds {
		r.problems = append(r.problems, fmt.Errorf(format, args...))
	}
}

// constant requires that a field is there, and has the same value in all records.
func (r *reader) constant(record gjson.Result, field string) {
	value := record.Get(field).Str
	if r.same == nil {
		r.same = map[string]string{}
	}
	if r.same[field] == "" {
		r.same[field] = value
	}
	r.require(value != "" && value == r.same[field], "%s changes from %q to %q", field, r.same[field], value)
}

// fail ends the response with an error's message.
func (r *reader) fail(message gjson.Result) {
	r.require(message.Str != "", "an error has no message")
	r.failure, r.ended = message.Str, true
}

// say adds thinking and text. The fake models think first, then speak, and call a tool last.
func (r *reader) say(thinking, text string) {
	r.require(thinking == "" || r.text == "", "the thinking %q follows text", thinking)
	r.require(thinking+text == "" || len(r.calls) == 0, "%q follows a tool call", thinking+text)
	r.require(thinking+text == "" || r.reason == "", "%q follows the finish reason", thinking+text)
	r.thinking += thinking
	r.text += text
}

// addArguments continues the last tool call.
func (r *reader) addArguments(piece string) {
	r.require(len(r.calls) > 0, "the arguments %q belong to no call", piece)
	if len(r.calls) > 0 {
		r.calls[len(r.calls)-1].arguments += piece
	}
}

func (r *reader) finish(reason string) {
	r.require(r.reason == "", "the finish reason %q follows %q", reason, r.reason)
	r.require(reason != "", "the finish reason is missing")
	r.reason = reason
}

func (r *reader) count(prompt, output gjson.Result) {
	r.prompt, r.output = int(prompt.Int()), int(output.Int())
}
