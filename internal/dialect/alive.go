package dialect

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// StreamType returns the Content-Type of a stream of this form.
func (f Form) StreamType() string {
	if f.isNDJSON() {
		return "application/x-ndjson"
	}
	return "text/event-stream"
}

// TakesKeepAlives reports whether a client may get keep-alives. client is the header of its request.
//
// The /api formats have no filler that every client skips, because some clients parse each read as JSON. So on those routes, a client
// gets keep-alives only if it is known to read whole lines, or asks for them in its Accept header, as the web UI does.
func (f Form) TakesKeepAlives(client http.Header) bool {
	readsLines := isAgent(client, "ollama", "ollama-agent-cli", "ollama-agent-app", "ollama-python", "ollama-js", "litellm")
	return !f.isNDJSON() || readsLines || strings.Contains(client.Get("Accept"), "keep-alive=space")
}

func isAgent(client http.Header, products ...string) bool {
	product, _, _ := strings.Cut(client.Get("User-Agent"), "/")
	return slices.Contains(products, product)
}

// KeepAlive returns bytes that keep a silent stream open. They add nothing to the response, and may stand before any
// record, also before the first. client is the header of the request.
func (f Form) KeepAlive(client http.Header) []byte {
	switch {
	case f.isNDJSON():
		// JSON allows a space before the next record. An empty record would reach the application, which would take it for the start
		// of the response.
		return []byte(" ")
	case f == Messages:
		return closeSSE(append(openSSE(nil, "ping"), `{"type":"ping"}`...))
	case f == Responses && strings.HasPrefix(strings.ToLower(client.Get("Originator")), "codex"):
		// Once Codex has the headers, it gives up after 300 s without an event, and a comment does not count as one. OpenAI's
		// libraries must not get this event, because their helpers fail on any event before response.created.
		return closeSSE(append(openSSE(nil, "keepalive"), `{"type":"keepalive"}`...))
	case isAgent(client, "python-requests", "Python"):
		// Dify and vLLM's benchmark split the stream at blank lines, and skip each piece that begins with a colon, with its event.
		// "Python" is the User-Agent of aiohttp.
		return []byte(keepAliveComment + "\n")
	}
	return []byte(keepAliveComment)
}

// keepAliveComment becomes a part of the next event. With a blank line it would be an event without data, which OpenAI's library for Go
// parses as JSON before version 3.43.
const keepAliveComment = ": keep-alive\n"

// LateError turns an error response into the end of a stream that has carried only keep-alives so far. Agents retry it if they would
// retry the status: Codex reads its code, and pi looks for the status in its message. tooLong says that the prompt is too long for the
// model.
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
	return closeSSE(fmt.Appendf(openSSE(b, "response.failed"), failed, randomID(responseIDLength), fields))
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
