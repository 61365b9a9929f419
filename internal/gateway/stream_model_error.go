package gateway

import (
	"errors"
	"io"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// rejectsOutput reports whether an error in a stream is a modelError: the engine works, but rejects what the model has generated. A
// decoding error counts too. It cannot be about the model's files, since the model is already running.
func rejectsOutput(message string) bool {
	return cluster.SaysBadOutput(message) || cluster.SaysUndecodable(message)
}

// readModelError returns the modelError in a response that is not a stream, or nil.
func (a *attempt) readModelError(req *request) error {
	status := a.resp.StatusCode
	_, generates := dialect.FormOf(req.Path)
	isServerError := status == http.StatusInternalServerError || status == http.StatusBadGateway
	if !generates || !isServerError {
		return nil
	}

	message := dialect.ErrorMessage(status, a.head(maxErrorBody))
	isMalformedCall := req.has(dialect.Tools) && cluster.SaysUndecodable(message)
	if cluster.SaysBadOutput(message) || isMalformedCall || req.fields.IsRejectedBy(message) {
		return modelError(message)
	}
	return nil
}

// endsByModel reports whether an error record is a modelError from the engine itself. An error that the gateway's translation has written
// does not count, because the client is told to retry after that.
func (a *attempt) endsByModel(message string) bool {
	return rejectsOutput(message) && !dialect.Untranslatable(a.resp.Body)
}

// On its /v1 routes, Ollama hides an error that occurs after the first token: the stream just ends, perhaps with an empty chunk. A dead
// runner and a malformed tool call then look the same, and only a second attempt tells them apart.

const (
	errNoReason engineError = "the engine ended the response with an error that it did not name"
	errHidden   modelError  = "the engine ended the response early twice, without a reason: the model probably generated a malformed " +
		"tool call. Try again, or see the engine's log"
	// errRepeats is what Ollama tells a client that did not ask for a stream.
	errRepeats modelError = "prediction aborted, token repeat limit reached"
)

// hidesError reports whether err, with which the response broke, stands for such a hidden error.
func (a *attempt) hidesError(err error) bool {
	isOllamaV1 := dialect.DialectOf(a.form.Route()) != dialect.OllamaDialect && a.target.Engine.Can().Continues == cluster.ByRendering
	if !isOllamaV1 {
		return false
	}
	endedEarly := errors.Is(err, errNoFinalChunk) || errors.Is(err, io.ErrUnexpectedEOF)
	closedCleanly := a.err == io.EOF
	return errors.Is(err, errNoReason) || (endedEarly && closedCleanly)
}

// hiddenErrors are the hidden errors of one response.
type hiddenErrors struct {
	count  int
	tokens int // the response's length at the last one
}

// wouldRepeat reports whether a new hidden error repeats an earlier one, so that the model is to blame. Without tools, it must come at the
// same place.
func (h hiddenErrors) wouldRepeat(req *request, t *transcript) bool {
	if h.count == 0 {
		return false
	}
	return req.has(dialect.Tools) || h.tokens == t.tokens
}

// hasParser reports whether Ollama has a built-in parser for the model. That looks for tool calls even without declared tools.
func (s *stream) hasParser() bool {
	// An error counts as no parser, because an engine that cannot respond has really failed.
	facts, _ := s.resumer().facts(s.x.ctx, s.current.lease)
	return facts.Parser != ""
}
