package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// verdict is what follows an attempt.
type verdict int8

const (
	accept      verdict = iota // the response goes to the client, or the error does
	tryAnother                 // the node did nothing that matters: any other node may be tried
	tryInBudget                // the model's process has died: wait for another node, if the budget allows
	tryIfFree                  // the engine may be overloaded: try another node if it has a free slot and the budget allows
	tryLarger                  // the prompt is too long for the engine: wait for a node that may have more context
)

// judge decides whether another node may be tried, and tells why this one failed. A request that may have changed an
// engine is never sent to a second one.
func judge(req *request, a *answer, err error) (verdict, error) {
	if req.only != nil || req.upload != nil && req.upload.begun() {
		return accept, err
	}
	repeatable := !req.route.changes && req.upload == nil
	switch {
	case repeatable && anotherMayAccept(req, a):
		return tryAnother, fmt.Errorf("returned status %d, but another engine may accept the request", a.resp.StatusCode)
	case req.Infers && (a.refusesLength() || streamRefusesLength(err)):
		if req.NumCtx > 0 { // the client has chosen the context
			return accept, err
		}
		return tryLarger, errors.New("its context window is too small for the prompt")
	case errors.As(err, new(runnerError)) && len(req.tried) > 1:
		return accept, err // the prompt itself may end every runner
	case errors.As(err, new(runnerError)) && repeatable:
		return tryInBudget, err
	case err != nil:
		if repeatable || neverSent(err) || errors.As(err, new(refusedError)) {
			return tryAnother, err
		}
	case a.resp.StatusCode == http.StatusNotFound && repeatable && req.Model != "":
		if _, held := a.target.Model(req.Key()); held {
			return tryAnother, errors.New("no longer has the model")
		}
	case a.saysFull() && repeatable:
		return tryAnother, errors.New("is at capacity")
	case serverError(a) && repeatable:
		return tryIfFree, fmt.Errorf("returned status %d", a.resp.StatusCode)
	}
	return accept, err
}

// anotherMayAccept tells whether an engine's error says more about that engine than about the request.
func anotherMayAccept(req *request, a *answer) bool {
	if a == nil || a.resp.StatusCode < http.StatusBadRequest || req.view == nil || a.target.IsReserve() {
		return false
	}
	switch status := a.resp.StatusCode; {
	case cluster.CloudModel(req.Key()): // an Ollama may be signed out, or have its cloud turned off
		return (status == http.StatusUnauthorized || status == http.StatusForbidden) && len(req.view.Holders(req.Key())) > 0
	case status == http.StatusNotImplemented && !a.target.Engine.Can().Stores: // that depends on the engine's flags
		return true
	case req.followsUp: // another engine may have stored the earlier response
		return status == http.StatusBadRequest || status == http.StatusNotFound
	case req.Accepts != cluster.AnyEngine || req.Pinned:
		return false
	}
	// An engine that only shares the load may lack what the chosen one has, such as tools or pictures. Or it refuses a prompt that an
	// Ollama would cut. Sharing must not break what works without it.
	holder, held := replicaIn(req.view, a.target, req.Key())
	return held && !holder.Is(req.view.Meaning(&req.Request).Digest)
}

// serverError tells whether an engine answered with a status that another engine might not give.
func serverError(a *answer) bool {
	if a == nil || a.modelErr != nil {
		return false
	}
	return a.resp.StatusCode >= 500 && a.resp.StatusCode != http.StatusNotImplemented
}

// neverSent tells whether a request failed before any byte of it was sent.
func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// diedBeforeAnswer tells whether a node failed without a response, a refusal or an error of its engine.
func diedBeforeAnswer(a *answer, err error) bool {
	return a == nil && !errors.As(err, new(refusedError)) && !errors.As(err, new(engineError))
}

// contextError returns why a context has ended, nil if it has not. It looks at the clock too: a dial may notice a passed
// deadline before the context does, and a server that stops reading at the deadline takes the client for gone.
func contextError(ctx context.Context) error {
	cause := context.Cause(ctx)
	if at, limited := ctx.Deadline(); limited && (cause == nil || errors.Is(cause, context.Canceled)) && !time.Now().Before(at) {
		return context.DeadlineExceeded
	}
	return cause
}
