package dialect

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// StreamType returns the Content-Type of a stream of this form.
func (f Form) StreamType() string {
	if f.lines() {
		return "application/x-ndjson"
	}
	return "text/event-stream"
}

// TakesSigns reports whether a client may get keep-alives. client is the header of its request.
//
// The /api forms have nothing that every client skips: some take a record without text for the end of the response, and others parse
// each read as JSON. Only clients that are known to accept a keep-alive get one there.
func (f Form) TakesSigns(client http.Header) bool {
	return !f.lines() || takesSpace(client) || takesEmptyLine(client)
}

// takesSpace reports whether a client reads whole lines, and is better off without an empty record. The ollama command would stop its
// spinner, and older versions of LiteLLM would raise an exception. Any client can ask for this in its Accept header, as the web UI does.
func takesSpace(client http.Header) bool {
	return isAgent(client, "ollama", "litellm") || strings.Contains(client.Get("Accept"), "keep-alive=space")
}

func takesEmptyLine(client http.Header) bool { return isAgent(client, "ollama-python", "ollama-js") }

func isAgent(client http.Header, products ...string) bool {
	product, _, _ := strings.Cut(client.Get("User-Agent"), "/")
	return slices.Contains(products, product)
}

// SignOfLife returns bytes that keep a silent stream open. They add nothing to the answer, and may stand before any
// record, also before the first. client is the header of the request.
func (f Form) SignOfLife(model string, client http.Header, now time.Time) []byte {
	switch {
	case f.lines() && takesSpace(client):
		return []byte(" ") // JSON allows it before the next record
	case f.lines():
		return f.emptyLine(model, now)
	case f == Messages:
		return closeSSE(append(openSSE(nil, "ping"), `{"type":"ping"}`...))
	case f == Responses && strings.HasPrefix(strings.ToLower(client.Get("Originator")), "codex"):
		// Once Codex has the headers, it gives up after 300 s without an event, and a comment is none.
		// OpenAI's libraries cannot have this event: their helpers fail on any event before response.created.
		return closeSSE(append(openSSE(nil, "keepalive"), `{"type":"keepalive"}`...))
	}
	return []byte(keepAliveComment)
}

// keepAliveComment becomes a part of the next event. With a blank line it would be an event without data, which OpenAI's library for Go
// parses as JSON before version 3.43.
const keepAliveComment = ": keep-alive\n"

// emptyLine returns a record of the /api forms without text. These forms have no comments, and clients fail on an empty line.
func (f Form) emptyLine(model string, now time.Time) []byte {
	b := appendString([]byte(`{"model":`), model)
	b = appendString(append(b, `,"created_at":`...), now.UTC().Format(time.RFC3339Nano))
	if f == Chat {
		b = append(b, `,"message":{"role":"assistant","content":""}`...)
	} else {
		b = append(b, `,"response":""`...)
	}
	return append(b, `,"done":false}`+"\n"...)
}

// LateError turns a response with an error's status into the end of a stream that has had only signs of life. Agents
// retry it if they would retry the status: Codex reads its code, and pi looks for the status in its message. tooLong
// says that the prompt is too long for the model.
func (f Form) LateError(status int, body []byte, tooLong bool) []byte {
	message := fmt.Sprintf("%s (status %d)", readFault(status, body).message, status)
	switch f {
	case Generate, Chat:
		return append(OllamaDialect.AppendError(nil, status, message, ""), '\n')
	case Messages:
		return closeSSE(AnthropicDialect.AppendError(openSSE(nil, "error"), status, message, ""))
	}
	fields := appendString([]byte(`"code":`), lateCode(status, tooLong))
	fields = appendString(append(fields, `,"message":`...), message)
	detail := fmt.Appendf(nil, `{"type":%q,%s,"param":null}`, OpenAIDialect.ErrorType(status), fields)
	if f != Responses {
		return closeSSE(fmt.Appendf(openSSE(nil, ""), `{"error":%s}`, detail))
	}
	// OpenAI's libraries raise an exception only for the first event, and Codex reads only the second.
	const event = `{"type":"error","sequence_number":0,%s,"param":null,"error":%s}`
	const failed = `{"type":"response.failed","sequence_number":1,` +
		`"response":{"id":"resp_%s","object":"response","status":"failed","output":[],"error":{%s}}}`
	b := closeSSE(fmt.Appendf(openSSE(nil, "error"), event, fields, detail))
	return closeSSE(fmt.Appendf(openSSE(b, "response.failed"), failed, randomID(24), fields))
}

// lateCode returns OpenAI's code for an error.
func lateCode(status int, tooLong bool) string {
	switch {
	case tooLong:
		return "context_length_exceeded"
	case status == http.StatusTooManyRequests:
		return "rate_limit_exceeded"
	case status >= http.StatusInternalServerError:
		return "server_error"
	}
	return "invalid_prompt"
}
