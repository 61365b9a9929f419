package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// refusal is an error response that comes from the gateway itself.
type refusal struct {
	status  int
	message string
	// fromAPI marks an error that Ollama would raise in the handler of an /api route. On a /v1 route, Ollama sends such an error with
	// a final newline and without a charset, and so does the gateway.
	fromAPI bool
	// elsewhere says that another node may take the request.
	elsewhere bool
	// diagnosis follows the message for callers who may see all models. It quotes engines, whose words
	// may name models and paths.
	diagnosis string
	// retryAfter is the value of Retry-After. 0 means one second.
	retryAfter time.Duration
}

func (e *refusal) Error() string { return e.message }

func refuse(status int, message string) error { return &refusal{status: status, message: message} }

func badRequest(message string) error { return refuse(http.StatusBadRequest, message) }

// fail responds with an error, in the form of the client's route. No other function chooses a status for an error.
func (g *Gateway) fail(x *exchange, err error) {
	status := http.StatusBadGateway
	message := err.Error()
	fromAPI := false

	var refused *refusal
	var limited *cluster.LimitError
	switch {
	case errors.As(err, &limited):
		status = http.StatusTooManyRequests
		x.w.Header().Set("Retry-After", strconv.FormatInt(max(1, inSeconds(limited.Reset)), 10))
		// Otherwise OpenAI's and Anthropic's clients would silently sleep until then.
		if limited.Reset > time.Minute {
			x.w.Header().Set("X-Should-Retry", "false")
		}
	case errors.As(err, &refused):
		if refused.elsewhere && x.isFromPeer {
			refusePeer(x, refused.message)
			return
		}
		status = refused.status
		fromAPI = refused.fromAPI
		if caller := cluster.CallerOf(x.r.Context()); !caller.Restricted() && !caller.IsDevice {
			message += refused.diagnosis
		}
	case errors.Is(err, errCancelled):
		status = http.StatusServiceUnavailable
	case errors.Is(err, context.DeadlineExceeded):
		status = http.StatusGatewayTimeout
		message = "the request's deadline passed before the response began"
	case errors.Is(err, context.Canceled):
		// The client is gone.
		return
	}

	if status == http.StatusServiceUnavailable {
		after := time.Second
		if refused != nil {
			after = max(after, refused.retryAfter)
		}
		x.w.Header().Set("Retry-After", strconv.FormatInt(inSeconds(after), 10))
	}

	x.failure = message
	body := errorBody(x.r.URL.Path, status, message)
	contentType := jsonType
	if fromAPI && dialect.DialectOf(x.r.URL.Path) != dialect.OllamaDialect {
		body = append(body, '\n')
		contentType = "application/json"
	}
	x.respond(status, contentType, body)
}

// Refuse rejects a request that its sender may not make, in the API format of its route.
func (g *Gateway) Refuse(w http.ResponseWriter, r *http.Request, status int, message, hint string) {
	w.Header().Set("Content-Type", jsonType)
	w.WriteHeader(status)
	_, _ = w.Write(errorBody(r.URL.Path, status, message+": "+hint))
}

// whyNoLease turns an error of Gateway.lease into one for the client.
func (g *Gateway) whyNoLease(req *request, err error) error {
	var full *cluster.NoRoomError
	switch {
	case errors.Is(err, cluster.ErrNobody):
		return noCandidate(g.deps.View().For(req.FromDevice), req)
	case errors.As(err, &full):
		return &refusal{status: http.StatusServiceUnavailable, message: full.Why, retryAfter: full.RetryAfter}
	}
	return err
}

// allFailed returns the error for a request that no engine has served. failed is the last failure, and tried the number of engines.
func (g *Gateway) allFailed(req *request, failed *failure, tried int) error {
	err := failed.err
	last := failed.target

	// A crashed model gets the same status as with Ollama alone.
	if crash, found := errors.AsType[runnerError](err); found {
		return refuse(http.StatusInternalServerError, string(crash))
	}
	if message, found := errors.AsType[engineError](err); found && streamRefusesLength(err) {
		return badRequest(string(message))
	}

	v := g.deps.View()
	if onlyOnOfflineNodes := v.Away(req.Model); onlyOnOfflineNodes != "" {
		return refuse(http.StatusServiceUnavailable, onlyOnOfflineNodes+pullAdvice(v, req.Model))
	}

	// The text also names the engines that have another version of the model.
	why := err.Error() + sortHolders(v, req).versions()
	if tried <= 1 {
		return refuse(http.StatusBadGateway, fmt.Sprintf("node %s failed, and no other node can serve this request: %s", last.Name(), why))
	}
	return refuse(http.StatusBadGateway, fmt.Sprintf(
		"all %d nodes that can serve this request failed; the last one was %s: %s", tried, last.Name(), why,
	))
}

// errorBody returns an error as Ollama writes it on a route: in Ollama's, OpenAI's or Anthropic's form.
func errorBody(path string, status int, message string) []byte {
	const idLength = 24
	id := "req_" + strings.ToLower(rand.Text())[:idLength]
	return dialect.DialectOf(path).AppendError(nil, status, message, id)
}
