package gateway

import (
	"net/http"
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// Operators can list the errors of every user's requests, and engines quote the prompt, the response and even their API key in errors.
// So the list shows an error only up to the point where such a quotation may begin. The client gets the whole error.

const (
	maxListedError = 500 // bytes
	omitted        = "[…]"
)

// noteFailure keeps the engine's error, if the response that goes to the client is one.
func (x *exchange) noteFailure(a *attempt) {
	if status := a.resp.StatusCode; status >= http.StatusBadRequest {
		x.failure = dialect.ErrorMessage(status, a.head(maxErrorBody))
	}
}

// listedError returns the error of a failed request as the list of requests shows it.
func (x *exchange) listedError() string {
	switch x.status {
	case http.StatusUnauthorized, http.StatusForbidden:
		// The original message describes an API key, either the user's or the engine's.
		return "access was denied: an API key was rejected, or does not allow this request"
	case http.StatusTooManyRequests:
		return "a rate limit or quota was exceeded"
	}

	whole := strings.TrimSpace(x.failure)
	const limit = maxListedError - len(" "+omitted)
	text := strings.ToValidUTF8(whole[:min(len(whole), limit)], "")
	text = beforeDump(text)
	text = beforeQuote(text, x.model)
	text = beforeEcho(text, x.model, x.body)
	text = strings.TrimSpace(text)

	switch {
	case text == "":
		text = "the error is not shown, because it is empty or may quote the request"
	case len(text) < len(whole):
		text += " " + omitted
	}
	text = plaintext.Line(cluster.HideKeys(text))
	return strings.Clone(plaintext.Cut(text, maxListedError))
}

// dumpStart matches where engines begin to print data: a second line, JSON, markup, a credential, or output that they could not parse.
var dumpStart = regexp.MustCompile(`[\n{<]|\[["'(\[]|\b(?i:bearer |sk-|raw=|input_value=|at pos \d|api.?key( provided)?[:=])`)

func beforeDump(text string) string {
	if at := dumpStart.FindStringIndex(text); at != nil {
		return text[:at[0]]
	}
	return text
}

// quotation matches a text in quotation marks, even without the closing one. An apostrophe inside a word does not count as a mark.
var quotation = regexp.MustCompile(`"[^"]*"?|\B'[^']*'?`)

// beforeQuote ends a text at its first quotation, unless that is the model's name, a field's name or the address of Ollama's runner.
func beforeQuote(text, model string) string {
	for _, at := range quotation.FindAllStringIndex(text, -1) {
		quoted := strings.Trim(text[at[0]:at[1]], `"'`)
		isField := promptFields.Has(quoted) || extraFields.Has(quoted)
		if !isField && !namesModel(quoted, model) && !runnerURL.MatchString(quoted) {
			return text[:at[0]]
		}
	}
	return text
}

var runnerURL = regexp.MustCompile(`^http://127\.0\.0\.1:\d+/[\w/]*$`)

func namesModel(name, model string) bool {
	return cluster.CanonicalModel(name) == cluster.CanonicalModel(model)
}
