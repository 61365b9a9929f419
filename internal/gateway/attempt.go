package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// refusedHeader tells the asking gateway why a node refused a request. Nothing was sent to the node's engine.
const refusedHeader = "X-Ollamamax-Refused"

// engineHeader names an engine that is not its node's main one. A gateway tells another node with it where a request is to go, and a client
// who has answered.
const engineHeader = "X-Ollamamax-Engine"

// brokeHeader tells that a node's engine failed before it answered.
const brokeHeader = "X-Ollamamax-Broke"

const (
	// slotHeader allows a node to refuse a request if its engine has no free slot. Its value is how many milliseconds the
	// request has waited, or slotTry if the request tests whether the engine takes one more. Older gateways do not send it.
	slotHeader = "X-Ollamamax-Slot"
	slotTry    = "try"
	// slotStay is so long a wait that no node refuses the request.
	slotStay = "3600000"
)

// fullHeader comes with such a refusal. Its value is the number of used slots and of all slots, such as 4/4.
const fullHeader = "X-Ollamamax-Full"

// fullError says that a node refused a request because it had no free slot.
type fullError struct {
	cluster.Slots
	retryAfter time.Duration // if the node's engine has asked for a pause
}

func (e fullError) Error() string { return fmt.Sprintf("all %d slots are busy", e.Total) }

// engineError is an error that the engine itself reported. It would report it again.
type engineError string

func (e engineError) Error() string { return string(e) }

// runnerError is an Ollama's error that the process with the model has ended. Usually another request or the system ended it. An Ollama starts a
// new one for the next request.
type runnerError string

func (e runnerError) Error() string { return string(e) }

var runnerEnded = regexp.MustCompile(`process no longer running|runner has unexpectedly stopped|encountered while running the model`)

// runnerError returns the runnerError in an answer, or nil.
func (a *answer) runnerError() error {
	body := (*a.buf)[:a.n]
	if a.resp.StatusCode != http.StatusInternalServerError || !runnerEnded.Match(body) {
		return nil
	}
	return runnerError(cmp.Or(gjson.GetBytes(body, "error.message").Str, gjson.GetBytes(body, "error").Str))
}

// correctStatus gives an error that came with status 200 the status of an error. So another engine is asked, and the client's library
// does not take it for an answer. A failed response of /v1/responses has status 200 by right.
func (a *answer) correctStatus() {
	body := (*a.buf)[:a.n]
	if a.resp.StatusCode != http.StatusOK || a.err != io.EOF || a.n > maxErrorBody || !dialect.SaysError(body) {
		return
	}
	if gjson.GetBytes(body, "object").Str != "response" {
		a.resp.StatusCode, _ = dialect.OpenAIDialect.Reword(http.StatusOK, body)
	}
}

// maxErrorBody is the size in bytes up to which a response with status 200 is searched for an error.
const maxErrorBody = 64 << 10

// refusedError is why a node refused a request.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// attempt sends the request to one node and reads the first piece of its answer. If that node is silent for long, and hedged
// is true, a second node is asked too. attempt returns the answer that begins first. After an error the slot is free again.
func (g *Gateway) attempt(ctx context.Context, x *exchange, req *request, lease *cluster.Lease, hedged bool) (*answer, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	a := &answer{x: x, lease: lease, target: lease.Target, cancel: cancel, sent: time.Now()}
	a.watch.waitBegins()
	ctx = g.traceAttempt(ctx, req, a)
	if hedged && req.mayHedge() {
		g.watchRequest(req, a)
	}
	err := g.begin(ctx, x, req, a)
	if a.watch.overtaken() || err != nil || !a.usable() {
		if next, _ := a.watch.successor(); next != nil {
			a.outcome.Result = cluster.Overloaded
			a.close()
			return next.answer, nil
		}
	}
	if err == nil {
		a.watch.accept()
		return a, nil
	}
	if over := contextError(ctx); over != nil {
		err = over
	} else if a.outcome.Result = cluster.Failed; errors.As(err, new(refusedError)) {
		a.outcome.Result = cluster.Abandoned // the node's heartbeat tells why: no failure to count
	} else if full := (fullError{}); errors.As(err, &full) {
		a.outcome.Result, a.outcome.Slots, a.outcome.RetryAfter = cluster.Full, full.Slots, full.retryAfter
	} else if errors.As(err, new(lessContextError)) || streamRefusesLength(err) {
		a.outcome.Result = cluster.TooLong
	}
	a.close()
	return nil, err
}

// usable tells whether the answer should go to the client even if a hedge may still answer.
func (a *answer) usable() bool {
	status := a.resp.StatusCode
	return !serverError(a) && !a.refusesLength() && status != http.StatusNotFound && status != http.StatusTooManyRequests
}

// sendLeased sends the request to the node of an attempt, which may refuse it if it has no slot.
func (g *Gateway) sendLeased(ctx context.Context, x *exchange, req *request, a *answer) (*http.Response, error) {
	if route := req.translatesFor(a.target.Engine); route != "" {
		return g.sendTranslated(ctx, x, req, a, route)
	}
	out := g.outgoing(ctx, x, g.asCalled(a.target, req).withoutSlowSeed(a.target.Engine))
	if a.lease.Returns && a.target.Node.ID != g.deps.View().Self {
		var asks string
		switch {
		case a.lease.Try:
			asks = slotTry
		case a.lease.Stays:
			asks = slotStay
		default:
			asks = strconv.FormatInt(time.Since(x.began).Milliseconds(), 10)
		}
		out.Header[slotHeader] = []string{asks}
	}
	return g.sendTurn(x, req, a.target, out, &a.outcome)
}

// begin sends the request and reads the first piece of the answer.
func (g *Gateway) begin(ctx context.Context, x *exchange, req *request, a *answer) (err error) {
	g.makeWay(ctx, req, a.target)
	a.resp, err = g.sendWhole(ctx, x, req, a)
	a.watch.waitEnds()
	if err != nil {
		return err
	}
	if a.target.Node.ID != g.deps.View().Self { // these headers are from a node, never from an engine
		if why := a.resp.Header.Get(refusedHeader); why != "" {
			return refusedError(why)
		}
		var full fullError
		if n, _ := fmt.Sscanf(a.resp.Header.Get(fullHeader), "%d/%d", &full.Busy, &full.Total); n == 2 {
			full.retryAfter = retryAfter(a.resp.Header)
			return full
		}
		if why := a.resp.Header.Get(brokeHeader); why != "" {
			return errors.New(why)
		}
	}
	form, generates := dialect.FormOf(req.Path)
	a.form = form
	a.isStream = generates && !req.local && a.resp.StatusCode == http.StatusOK && streamed(a.resp.Header)
	a.buf = getBuffer(a.isStream)
	inPieces := !generates && req.Infers && flows(a.resp)
	switch {
	case a.isStream:
		err = a.readUntil(func(dialect.Event) (bool, error) { return true, nil })
		if errors.As(err, new(modelError)) {
			err = nil // the client gets the stream with its error
		}
	case req.Infers && !req.local && !inPieces:
		if err = a.readWhole(g.cfg().Resume.MaxBytes, generates); err == nil {
			a.correctStatus()
			err = a.runnerError()
		}
	default:
		inPieces = inPieces || req.stream
		a.readFirst(inPieces)
		if inPieces && a.n > 0 && a.resp.StatusCode == http.StatusOK && a.lease.Began != nil {
			a.lease.Began()
		}
	}
	if err == nil && a.err != nil && a.err != io.EOF {
		err = a.err
	}
	if err != nil {
		return fmt.Errorf("read response: %w", err)
	}
	if a.saysFull() {
		return a.noteFull()
	}
	if generates {
		a.modelErr = a.readModelError(req)
	}
	status := a.resp.StatusCode
	if !a.isStream && status == http.StatusOK {
		a.outcome.First = time.Since(a.sent)
	}
	a.outcome.Result = cluster.Answered
	if req.Infers && a.refusesLength() {
		a.outcome.Result = cluster.TooLong
	} else if serverError(a) {
		a.outcome.Result, a.outcome.RetryAfter = cluster.Failed, retryAfter(a.resp.Header)
		if status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout {
			a.outcome.Result = cluster.Overloaded
		}
	} else if status >= http.StatusBadRequest && a.err == io.EOF {
		a.returnSlot() // the request may go on to another engine, and two requests might wait for each other's slot
	}
	return nil
}

// streamed tells whether a response is a stream of records.
func streamed(h http.Header) bool {
	kind := h.Get("Content-Type")
	return strings.HasPrefix(kind, "text/event-stream") || strings.HasPrefix(kind, "application/x-ndjson")
}

// retryAfter reads the header of that name, at most an hour.
func retryAfter(h http.Header) time.Duration {
	seconds, err := strconv.Atoi(h.Get("Retry-After"))
	if err != nil || seconds < 0 {
		return 0
	}
	return time.Duration(min(seconds, 3600)) * time.Second
}
