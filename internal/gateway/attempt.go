package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// attempt is one request to one engine. It owns the response's buffer and the lease, which is the scheduler's grant of a slot there.
type attempt struct {
	x        *exchange
	lease    *cluster.Lease
	claim    *cluster.Claim     // what the scheduler was asked for
	excluded []cluster.EngineID // the engines that it was not allowed to choose
	target   cluster.Target
	outcome  cluster.Outcome
	tracker  cluster.SlotTracker     // that of the lease, but never nil
	done     func(cluster.Outcome)   // ends the lease; nil afterwards
	ctx      context.Context         // of the exchange with the node
	cancel   context.CancelCauseFunc // ends the exchange with the node, so that its engine stops; nil after close
	endUse   func()                  // see portUses.begin; nil unless the request runs a model for Ollama's port
	admitted bool                    // its node has given it a slot
	sent     time.Time
	span     trace.Span // nil without traces
	watch    watch      // measures the engine's silence, and asks a second engine if that lasts too long
	runner   runnerWatch
	pauser   *pauser // nil unless its stream may be paused

	uploading atomic.Int64 // the nanoseconds in which a large body was being sent

	// These are measured from sent. Unlike the outcome, they are not reset when a background job is paused.
	firstToken, lastToken time.Duration
	records               int // with output, which it has added to the response
	callRecords           int // those of them that have a tool call
	generated             int // the engine's own count of its tokens, or 0

	attemptWindow
	dropped []string // the fields that the request's translation has left out
	response
}

// hedging says whether a request may be hedged: also sent to a second engine, if the first one is slow to begin its response.
type hedging bool

const (
	mayHedge hedging = true
	noHedge  hedging = false
)

// start sends a request to a leased engine, and reads the response's beginning: the first record of a stream, or all of a short
// body. Until then another engine can take over unnoticed. If a hedge begins first, start returns its attempt.
//
// If the engine has sent an error response, start returns both the attempt and its failure. After any other failure, the attempt is nil
// and the slot is free again.
func (g *Gateway) start(ctx context.Context, x *exchange, req *request, granted grant, h hedging) (*attempt, *failure) {
	ctx, cancel := context.WithCancelCause(ctx)
	a := &attempt{
		x:        x,
		lease:    granted.Lease,
		claim:    granted.claim,
		excluded: granted.excluded,
		target:   granted.Target,
		tracker:  granted.tracker(),
		done:     granted.Done,
		ctx:      ctx,
		cancel:   cancel,
		sent:     time.Now(),
	}
	a.watch.waitBegins()
	ctx = g.traceAttempt(ctx, req, a)
	if h == mayHedge && req.mayHedge() {
		g.watchRequest(req, a)
	}

	// A prompt keeps waiting for a node that seems dead, because that may only be swapping. /api/show gives up, because the gateway can
	// also describe the model itself. `ollamamax connect`, whose target is an entry node, leaves that to the cluster.
	// A load on Ollama's port gives up too. It is never hedged, and would keep `ollama run` from this machine's Ollama.
	givesUp := req.Path == dialect.ShowRoute || (req.Loads && req.OnOllamaPort)
	if givesUp && !isEntry(a.target) {
		stop := g.abortIfDead(a.target, func() { cancel(errNodeDied) })
		defer stop()
	}

	err := g.begin(ctx, req, a)
	failed := a.classify(ctx, req, err)

	// A hedge takes over if it has already won, or if this engine has failed in a way that another one might not.
	anotherMaySucceed := failed != nil && failed.kind != failover.Rejected && failed.kind != failover.BadOutput
	if anotherMaySucceed || a.watch.overtaken() {
		if next, _ := a.watch.successor(); next != nil {
			a.outcome.Result = cluster.Overloaded
			a.close()
			return next.attempt, nil
		}
	}

	if failed != nil && failed.response == nil {
		a.close()
		return nil, failed
	}
	a.watch.accept()
	if failed == nil && req.OnOllamaPort && req.Infers {
		a.endUse = g.portUses.begin(a.target, req)
	}
	return a, failed
}

// begin sends the request and reads the response's beginning.
func (g *Gateway) begin(ctx context.Context, req *request, a *attempt) (err error) {
	req = g.withAliasThink(a.target, req)
	a.resp, err = g.sendIfItFits(ctx, req, a)
	if err == nil && a.refusesAddedStream(req) {
		// The gateway has asked for a stream that the client did not want, so it can do without.
		_ = a.resp.Body.Close()
		a.resp, err = g.sendAttempt(ctx, req.withoutAddedStream(), a)
	}
	a.watch.waitEnds()
	if err != nil {
		return err
	}

	// Only another node's headers are trusted, so that a local engine cannot fake a refusal.
	if a.target.Node.ID != g.deps.View().Self {
		if err := peerError(a.resp.Header); err != nil {
			return err
		}
	}

	if err := a.readBeginning(req, g.cfg().Resume.MaxBytes); err != nil {
		return fmt.Errorf("read response: %w", err)
	}
	if a.saysFull() {
		return a.noteFull()
	}
	if !a.isStream && a.resp.StatusCode == http.StatusOK {
		a.outcome.First = time.Since(a.sent)
	}
	return nil
}

// sendAttempt sends the request to the attempt's engine, translated if necessary. Its node may refuse it for lack of a slot.
func (g *Gateway) sendAttempt(ctx context.Context, req *request, a *attempt) (*http.Response, error) {
	if route := req.translatesFor(a.target.Engine); route != "" {
		return g.sendTranslated(ctx, a.x, req, a, route)
	}

	adapted := g.withEngineModelName(a.target, req).withoutSlowSeed(a.target.Engine)
	c := g.call(ctx, a.x, adapted)
	c.Detour = cmp.Or(c.Detour, a.lease.Detour)
	if !a.admitted && a.target.Node.ID != g.deps.View().Self {
		a.askForSlot(c.HTTP)
		a.markBackground(c.HTTP)
	}
	if isEntry(a.target) && a.x.isFailingOver() {
		c.HTTP.Header.Set(stepHeader, stepResume)
	}

	a.followUpload(c.HTTP)
	endVRAMWait := a.x.followVRAMWait(&c)
	resp, report, err := g.send(a.target, c)
	endVRAMWait()
	a.noteFit(report.Fit)
	a.x.noteRestored(report.Restored)
	a.outcome.Restored = cmp.Or(report.Restored, a.outcome.Restored)
	return resp, err
}

// close cancels the request to the engine and frees its slot. It may be called twice, and on nil.
func (a *attempt) close() {
	if a == nil || a.cancel == nil {
		return
	}

	a.watch.stop()
	a.cancel(nil)
	a.cancel = nil

	if a.resp != nil {
		_ = a.resp.Body.Close()
	}
	if a.buf != nil {
		putBuffer(a.buf)
		a.buf = nil
	}
	if a.endUse != nil {
		a.endUse()
	}

	a.freeSlot()
	a.endSpan()
}

// freeSlot ends the watch and the lease, and keeps the response. It may be called twice, and on nil.
func (a *attempt) freeSlot() {
	if a == nil {
		return
	}
	a.watch.stop()
	a.endLease()
}

// endLease reports the outcome to the scheduler, once.
func (a *attempt) endLease() {
	if a.done == nil {
		return
	}

	// The engine's times do not include a load that was requested separately, before the prompt.
	if a.outcome.Total > 0 {
		a.outcome.Load += a.loading
		a.outcome.Total += a.loading
	}

	a.x.work.add(a)
	done := a.done
	a.done = nil
	done(a.outcome)
}
