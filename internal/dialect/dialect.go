package dialect

import (
	"encoding/json"
	"net/http"
	"strings"
)

// Dialect is the format in which a family of routes writes errors.
type Dialect uint8

// The dialects.
const (
	OllamaDialect Dialect = iota
	OpenAIDialect
	AnthropicDialect
)

// DialectOf returns the dialect of a client's route.
func DialectOf(path string) Dialect {
	switch {
	case strings.HasPrefix(path, MessagesRoute):
		return AnthropicDialect
	case strings.HasPrefix(path, "/api/"):
		return OllamaDialect
	case strings.HasPrefix(path, "/v1/") || RouteAt(path).IsExtra():
		return OpenAIDialect
	}
	return OllamaDialect
}

// ErrorType returns Ollama's error type for a status.
func (d Dialect) ErrorType(status int) string {
	switch status {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge:
		return "invalid_request_error"
	case http.StatusNotFound:
		return "not_found_error"
	}

	if d == AnthropicDialect {
		switch status {
		case http.StatusUnauthorized:
			return "authentication_error"
		case http.StatusForbidden:
			return "permission_error"
		case http.StatusTooManyRequests:
			return "rate_limit_error"
		case http.StatusServiceUnavailable:
			return "overloaded_error"
		}
	}
	return "api_error"
}

// AppendError appends an error in JSON, as Ollama writes it. Only Anthropic's form has the request's id, which may be "".
func (d Dialect) AppendError(b []byte, status int, message, request string) []byte {
	var v any
	switch d {
	case OpenAIDialect:
		v = openaiError{openaiDetail{Message: message, Type: d.ErrorType(status)}}
	case AnthropicDialect:
		detail := anthropicDetail{Type: d.ErrorType(status), Message: message}
		v = anthropicError{Type: "error", Error: detail, RequestID: request}
	default:
		v = ollamaError{message}
	}

	data, err := json.Marshal(v)
	if err != nil {
		// Strings always marshal.
		panic(err)
	}
	return append(b, data...)
}

// The fields have Ollama's order, because clients see the bytes.

type ollamaError struct {
	Error string `json:"error"`
}

type openaiError struct {
	Error openaiDetail `json:"error"`
}

type openaiDetail struct {
	Message string `json:"message"`
	Type    string `json:"type"`
	Param   any    `json:"param"`
	Code    any    `json:"code"`
}

type anthropicError struct {
	Type      string          `json:"type"`
	Error     anthropicDetail `json:"error"`
	RequestID string          `json:"request_id,omitempty"`
}

type anthropicDetail struct {
	Type    string `json:"type"`
	Message string `json:"message"`
}
