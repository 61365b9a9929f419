package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// This file gives an engine's or the scheduler's failure its failover.Kind, from which failover.Decide chooses the next step:
//
//   - kindOfError: the attempt has no response.
//   - kindOfResponse: the engine has responded with an error status.
//   - kindOfBreak: a stream has stopped in the middle.
//   - kindOfRejection: an engine has refused to resume a stream.
//   - kindOfSilence: an engine sends nothing.
//   - noLease: the scheduler has granted no engine.
//
// To retry one more error response on another engine, return failover.Unsuited for it from kindOfResponse, where a.head has the
// body. If a resume should survive it too, do the same in kindOfRejection.

// failure is something that went wrong with a request.
type failure struct {
	kind   failover.Kind
	err    error          // for users
	target cluster.Target // the zero value if no engine was involved

	response   *attempt      // the engine's error response, still open; nil if there is none
	window     int           // with TooLong: the engine's context window, or 0
	retryAfter time.Duration // that the engine has asked for
	isBusy     bool          // the engine has answered a resume with status 429 or 503
	next       *continuation // with Overtaken: the hedge's response
	silent     time.Duration // with Overtaken: how long the engine had sent nothing
}

func (f *failure) fromEngine() bool { return f.target.Node != nil }

// narrowClaim adds what the failure has revealed about the prompt's length to a claim, which is the request to the scheduler.
func (f *failure) narrowClaim(c *cluster.Claim) {
	if tooSmall, found := errors.AsType[mayNotFitError](f.err); found {
		c.Overlong = tooSmall.Overlong
	}
	if f.kind == failover.TooLong && f.window > 0 {
		c.TooSmallWindow = max(c.TooSmallWindow, f.window)
		c.MinContext = max(c.MinContext, f.window+1)
	}
}

// label names the break of a stream, for metrics and traces.
func (f *failure) label() string {
	switch {
	case f.kind == failover.Overtaken:
		return "frozen"
	case f.kind == failover.Drained:
		return "drained"
	case f.kind == failover.Paused:
		// A pause counts as a break only if no engine has taken the job from the queue afterwards.
		return "error"
	case is[garbageError](f.err):
		return "garbage"
	case errors.Is(f.err, errNoFinalChunk):
		return "truncated"
	case is[engineError](f.err) || is[modelError](f.err):
		return "error"
	}
	return "reset"
}

// kindOfError classifies an error that has left an attempt without a response.
func kindOfError(err error) failover.Kind {
	switch {
	case is[fullError](err) || is[crowdedError](err):
		return failover.Full
	case is[mayNotFitError](err):
		return failover.MayNotFit
	case is[refusedError](err):
		return failover.Refused
	case neverSent(err):
		return failover.Unreachable
	case is[runnerError](err):
		return failover.Crashed
	case is[modelError](err):
		return failover.BadOutput
	case is[untranslatableError](err):
		return failover.Untranslatable
	case streamRefusesLength(err):
		return failover.TooLong
	case is[engineError](err) || is[garbageError](err):
		return failover.EngineError
	case is[methodError](err):
		return failover.MethodFailed
	case is[cannotResumeError](err):
		return failover.CannotResume
	}
	return failover.Broke
}

// kindOfResponse classifies a response with an error status, and says why it is a failure.
func (a *attempt) kindOfResponse(req *request) (failover.Kind, error) {
	status := a.resp.StatusCode
	// For `ollamamax connect`, an entry node's error is final, because that node has already retried.
	if isEntry(a.target) {
		return failover.Rejected, fmt.Errorf("returned status %d", status)
	}

	_, listed := a.target.Model(req.Key())
	badOutput := a.readModelError(req)
	switch {
	case a.saysFull():
		return failover.Unsuited, errors.New("is at capacity")
	case a.isLastChoice && a.refusesLength():
		return failover.Rejected, errors.New("no context window holds the prompt")
	case req.Infers && a.refusesLength():
		return failover.TooLong, errors.New("its context window is too small for the prompt")
	case badOutput != nil:
		return failover.BadOutput, badOutput
	case status == http.StatusNotFound && listed:
		return failover.Unsuited, errors.New("no longer has the model")
	case status >= http.StatusInternalServerError && status != http.StatusNotImplemented:
		return failover.ServerError, fmt.Errorf("returned status %d", status)
	}
	return failover.Rejected, fmt.Errorf("returned status %d", status)
}

// anotherMayAccept reports whether an engine's error response says more about that engine than about the request, whatever its kind.
func (a *attempt) anotherMayAccept(req *request) bool {
	switch status := a.resp.StatusCode; {
	case a.target.IsFallback():
		// The cluster's own engines may serve whatever a fallback provider refuses.
		return true
	case req.view == nil:
		// The model was never looked up, so no other engine is known to have it.
		return false
	case cluster.CloudModel(req.Key()):
		// This Ollama may be signed out, or have its cloud turned off.
		isDenied := status == http.StatusUnauthorized || status == http.StatusForbidden
		return isDenied && len(req.view.Holders(req.Key())) > 0
	case status == http.StatusNotImplemented && (!isOllama(a.target.Engine) || a.target.Engine.Emulates(req.Path)):
		// What an engine other than Ollama implements depends on its flags, and what a node emulates on its disk and its settings.
		return true
	case req.has(dialect.FollowUp):
		// Another engine may have stored the earlier response.
		return status == http.StatusBadRequest || status == http.StatusNotFound
	case a.claim.Accepts != cluster.AnyEngine || a.claim.Pinned:
		// The request is not load-balanced across kinds of engine.
		return false
	}

	// Load balancing must not break a request that works without it. An engine that does not have the very model which the name means
	// may lack a feature, such as tools or images, or refuse a prompt that an Ollama would truncate.
	holder, held := replicaIn(req.view, a.target, req.Key())
	return held && !holder.Is(req.view.Meaning(&a.claim.Request).Digest)
}

// classify returns the failure of an attempt whose beginning was read with this error, or nil if the response is good.
// It also notes the result for the scheduler.
func (a *attempt) classify(ctx context.Context, req *request, err error) *failure {
	if err != nil {
		return a.classifyError(ctx, err)
	}

	status := a.resp.StatusCode
	providerFailed := status != http.StatusOK && a.target.IsFallback()
	if status >= http.StatusBadRequest || providerFailed {
		return a.classifyResponse(req)
	}

	a.outcome.Result = cluster.Answered
	return nil
}

func (a *attempt) classifyError(ctx context.Context, err error) *failure {
	// If the request itself has ended, the engine is not to blame.
	if ctxErr := contextError(ctx); ctxErr != nil {
		a.outcome.Paused = errors.Is(ctxErr, errPaused)
		return failedAt(a.target, ctxErr)
	}

	f := failedAt(a.target, err)
	f.window = a.lease.Context.Tokens
	switch f.kind {
	case failover.Refused:
		// The scheduler needs no result, because it learns the reason from the node's heartbeat.
	case failover.Full:
		full, _ := errors.AsType[fullError](err)
		a.outcome.Result = cluster.Full
		a.outcome.Slots = full.Slots
		a.outcome.RetryAfter = full.retryAfter
	case failover.MayNotFit, failover.TooLong:
		a.outcome.Result = cluster.TooLong
	default:
		a.outcome.Result = cluster.Failed
	}

	// These two kinds can end a request. At a fallback provider they must not, because the cluster's own engines may do better.
	if a.target.IsFallback() {
		switch f.kind {
		case failover.Crashed:
			f.kind = failover.Broke
		case failover.TooLong:
			f.kind = failover.Unsuited
		}
	}
	return f
}

func (a *attempt) classifyResponse(req *request) *failure {
	f := &failure{target: a.target, response: a, window: a.window, retryAfter: retryAfter(a.resp.Header)}
	f.kind, f.err = a.kindOfResponse(req)

	switch status := a.resp.StatusCode; {
	case f.kind == failover.TooLong:
		a.outcome.Result = cluster.TooLong
	case f.kind != failover.ServerError:
		// The engine works, although it has refused this request.
		a.outcome.Result = cluster.Answered
	case status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout:
		a.outcome.Result = cluster.Overloaded
		a.outcome.RetryAfter = f.retryAfter
	default:
		a.outcome.Result = cluster.Failed
		a.outcome.RetryAfter = f.retryAfter
	}

	if a.anotherMayAccept(req) {
		f.kind = failover.Unsuited
	}
	return f
}

// failedAt classifies an engine's error.
func failedAt(engine cluster.Target, err error) *failure {
	return &failure{kind: kindOfError(err), err: err, target: engine}
}

// kindOfBreak classifies the error with which the present engine's stream has stopped.
func (s *stream) kindOfBreak(err error) (failover.Kind, error) {
	if !s.current.hidesError(err) {
		kind := kindOfError(err)
		if kind == failover.BadOutput || kind == failover.Untranslatable || kind == failover.Broke {
			return kind, err
		}
		return failover.EngineError, err
	}

	// Ollama has ended a /v1 stream without a reason, as it does both for a crash and for a malformed tool call. If that happens again,
	// the model's output is the cause.
	if !s.tracker.Finished() && s.hidden.wouldRepeat(s.req, &s.transcript) {
		return failover.BadOutput, errHidden
	}
	s.hidden = hiddenErrors{count: s.hidden.count + 1, tokens: s.tokens}
	mayBeToolCall := s.req.has(dialect.Tools) || (s.sink.aggregates() && s.hasParser())
	if mayBeToolCall {
		return failover.HiddenError, err
	}
	return failover.Broke, err
}

// kindOfRejection classifies a non-streaming response to a resume request. regenerates says that this was the client's original request.
func kindOfRejection(status int, regenerates bool) failover.Kind {
	switch {
	case status == http.StatusInsufficientStorage:
		// The nodes of a split model have too little memory without the lost one.
		return failover.Rejected
	case status >= http.StatusInternalServerError || status == http.StatusTooManyRequests:
		return failover.ServerError
	case !regenerates:
		return failover.MethodFailed
	case status < http.StatusBadRequest || status == http.StatusNotFound || status == http.StatusRequestTimeout:
		return failover.Unsuited
	}
	return failover.Rejected
}

// noLease classifies an error of Gateway.lease.
func noLease(err error) *failure {
	switch {
	case errors.Is(err, cluster.ErrNobody):
		return &failure{kind: failover.NoEngine, err: err}
	case errors.Is(err, errNoSlot) || is[*cluster.NoRoomError](err):
		return &failure{kind: failover.NoSlot, err: err}
	}
	return &failure{kind: failover.Ended, err: err}
}

// is reports whether an error, or one that it wraps, has the type E.
func is[E error](err error) bool {
	_, found := errors.AsType[E](err)
	return found
}

// neverSent reports whether a request failed before any byte of it was sent.
func neverSent(err error) bool {
	op, found := errors.AsType[*net.OpError](err)
	return found && op.Op == "dial"
}

// contextError returns why a context has ended, nil if it has not. It looks at the clock too: a dial may notice a passed
// deadline before the context does, and a server that stops reading at the deadline takes the client for gone.
func contextError(ctx context.Context) error {
	cause := context.Cause(ctx)
	if cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}

	if at, limited := ctx.Deadline(); limited && !time.Now().Before(at) {
		return context.DeadlineExceeded
	}
	return cause
}
