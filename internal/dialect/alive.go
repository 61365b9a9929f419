package dialect

import (
	"fmt"
	"net/http"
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

// TakesSigns tells whether a client is known to do as well with signs of life as without. client is the header of its
// request. Open WebUI, which uses aiohttp, does not on the /api routes: it takes a record without text for the end of
// the answer, and drops an error that comes inside a stream.
func (f Form) TakesSigns(client http.Header) bool {
	return !f.lines() || !strings.Contains(client.Get("User-Agent"), "aiohttp/")
}

// SignOfLife returns bytes that keep a silent stream open. They add nothing to the answer, and may stand before any
// record, also before the first. client is the header of the request.
func (f Form) SignOfLife(model string, client http.Header, now time.Time) []byte {
	switch {
	case f.lines() && strings.HasPrefix(client.Get("User-Agent"), "ollama/"):
		// The ollama command stops its spinner at the first record. JSON allows a space before that record.
		return []byte(" ")
	case f.lines():
		return f.emptyLine(model, now)
	case f == Messages:
		return closeSSE(append(openSSE(nil, "ping"), `{"type":"ping"}`...))
	case f == Responses && client.Get("Originator") != "":
		// This is Codex. Once it has the headers, it gives up after 300 s without an event, and a comment is none.
		// OpenAI's libraries cannot have this event: their helpers fail on any event before response.created.
		return closeSSE(append(openSSE(nil, "keepalive"), `{"type":"keepalive"}`...))
	}
	return []byte(keepAliveComment)
}

const keepAliveComment = ": keep-alive\n\n"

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
