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
	case req.Infers && (a.refusesLength() || streamRefusesLength(err)):
		if req.NumCtx > 0 { // the client has chosen the context
			return accept, err
		}
		return tryLarger, errors.New("has too little context for the prompt")
	case errors.As(err, new(runnerError)) && len(req.tried) > 1:
		return accept, err // the prompt itself may end every runner
	case errors.As(err, new(runnerError)) && repeatable:
		return tryInBudget, err
	case err != nil:
		if repeatable || neverSent(err) || errors.As(err, new(refusedError)) {
			return tryAnother, err
		}
	case repeatable && req.listed && refusesCloud(req, a):
		return tryAnother, errors.New("cannot use a model of Ollama's cloud that another engine lists")
	case repeatable && a.resp.StatusCode == http.StatusNotImplemented && !a.target.Engine.Can().Stores:
		return tryAnother, errors.New("does not serve the route with this model") // that depends on the engine's flags
	case a.resp.StatusCode == http.StatusNotFound && repeatable && req.Model != "":
		if _, held := a.target.Model(req.Key()); held {
			return tryAnother, errors.New("does not hold the model any more")
		}
	case a.saysFull() && repeatable:
		return tryAnother, errors.New("is full")
	case serverError(a) && repeatable:
		return tryIfFree, fmt.Errorf("answered %d", a.resp.StatusCode)
	}
	return accept, err
}

// refusesCloud tells whether an Ollama has refused a model of its cloud, as it does if it is signed out or the cloud is turned off.
func refusesCloud(req *request, a *answer) bool {
	status := a.resp.StatusCode
	return (status == http.StatusUnauthorized || status == http.StatusForbidden) && cluster.CloudModel(req.Key())
}

// serverError tells whether an engine answered with a status that another engine might not give.
func serverError(a *answer) bool {
	return a != nil && a.resp.StatusCode >= 500 && a.resp.StatusCode != http.StatusNotImplemented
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
