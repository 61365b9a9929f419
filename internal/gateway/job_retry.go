package gateway

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// ask sends the client's request to the next engine, and passes its response on.
func (j *job) ask(action failover.Action) *failure {
	if j.cause != nil {
		j.cause.response.freeSlot() // or two requests might wait for each other's slot
	}
	granted, err := j.lease(action)
	if err != nil {
		return noLease(err)
	}
	if over := contextError(j.x.ctx); over != nil {
		granted.giveBack()
		return noLease(over)
	}
	if cause := j.cause; cause != nil {
		j.g.deps.Log.Info("trying the next node", "id", j.x.id, "failed", cause.target.Name(), "why", cause.err, "next", granted.Name())
		j.moveOn()
	}
	a, failed := j.attempt(granted)
	if failed != nil {
		return failed
	}
	j.noteTried(granted.ID(), reachOf(a.target))
	if j.claim.FallbackPolicy == cluster.FallBackIfBusy { // from now on no other model of an alias can help
		j.narrow().FallbackPolicy = cluster.FallBackIfAlone
	}
	return j.deliver(a)
}

// retryBackoff is the backoff before the only engine is asked again.
const retryBackoff = 250 * time.Millisecond

// lease returns the lease that an action calls for.
func (j *job) lease(action failover.Action) (grant, error) {
	if j.req.only != nil {
		return unscheduled(j.req, *j.req.only), nil
	}
	switch action {
	case failover.Begin, failover.Requeue, failover.Fallback:
		return j.g.lease(j.x, j.claim, j.tried.All(), withinLimits)
	case failover.RetryInBudget:
		if !j.g.budget.allows(j.wasted) {
			return grant{}, errNoSlot
		}
	case failover.RetryAfterBackoff:
		if !j.g.budget.allows(j.wasted) {
			return grant{}, errNoSlot
		}
		j.retried, j.tried = true, failover.Tried{}
		if !periodic.Sleep(j.x.ctx, retryBackoff) {
			return grant{}, context.Cause(j.x.ctx)
		}
	}
	j.narrow().Purpose = cluster.ForRetry // ahead of the requests that have not had their turn
	return j.g.lease(j.x, j.claim, j.tried.All(), inQueue)
}

// narrow copies the claim and returns the copy, which the caller may change for the next attempt. The scheduler may
// still hold the old one.
func (j *job) narrow() *cluster.Claim {
	j.claim = new(*j.claim)
	return j.claim
}

// attempt sends the request to a leased engine. A hedge may respond in its place.
func (j *job) attempt(granted grant) (*attempt, *failure) {
	x := j.x
	x.attempts++
	x.progress.at(granted.Target)
	x.progress.why.Store(&granted.Why)
	a, failed := j.runPausable(granted, func(ctx context.Context) (*attempt, *failure) {
		return j.g.start(ctx, x, j.req, granted, mayHedge)
	})
	if over := contextError(x.ctx); over != nil {
		x.spent.worked.Store(true)
		a.close()
		j.g.metrics.abandoned.Inc()
		return nil, &failure{kind: failover.Ended, err: over}
	}
	if a != nil && a.lease != granted.Lease {
		x.progress.why.Store(&cluster.Choice{Silent: granted.Name(), Loaded: a.lease.Why.Loaded, FallbackReason: a.lease.Why.FallbackReason})
		x.progress.at(a.target)
	}
	return a, failed
}

// deliver passes a good response on to the client.
func (j *job) deliver(a *attempt) *failure {
	j.g.metrics.answered.Inc()
	if !a.isStream {
		j.g.deliver(j.x, j.req, a)
		return nil
	}
	j.stream = j.g.beginStream(j.x, j.req, j.claim, a)
	return j.relay()
}

// noteAttempt records a failure before the response.
func (j *job) noteAttempt(failed *failure) {
	if !failed.fromEngine() {
		if is[*cluster.NoRoomError](failed.err) && j.cause != nil && j.cause.response == nil {
			j.moveOn() // another engine could serve the request, so the client must hear why it has to wait
		}
		j.cause = cmp.Or(j.cause, failed)
		return
	}
	failed.teach(j.narrow())
	switch failed.kind {
	case failover.MayNotFit:
		j.claim.Purpose = cluster.ForRetry
		j.x.attempts--
	case failover.Full:
		j.x.attempts--
	default:
		if j.last == failover.RetryInBudget || j.last == failover.RetryAfterBackoff {
			j.wasted++
		}
		j.cause = failed
		j.errors.Add(failed.kind)
		j.noteTried(failed.target.ID(), j.fallback.noteFailure(failed))
	}
}

// noteTried records that an engine has had the request.
func (j *job) noteTried(id cluster.EngineID, r reach) {
	j.tried.Add(id)
	j.fallback.reach = max(j.fallback.reach, r)
	if j.claim.FallbackPolicy == cluster.FallBackIfTried { // that was for one attempt
		j.narrow().FallbackPolicy = cluster.FallBackIfAlone
	}
}

// moveOn records and drops the last failure, because another engine gets the request.
func (j *job) moveOn() {
	if j.cause.fromEngine() && j.cause.kind != failover.TooLong {
		j.x.progress.failedAt(j.cause.target)
	}
	j.dropCause()
}

// dropCause counts a failure whose response the client will not get.
func (j *job) dropCause() {
	if j.cause.fromEngine() {
		j.cause.response.close()
		j.g.metrics.failed.Inc()
	}
	j.cause = nil
}

// failRequest ends a request that no engine has served. The client gets the last engine's own error response, if there is one.
func (j *job) failRequest() error {
	for range j.wasted {
		j.g.budget.charge()
	}
	if a := j.cause.response; a != nil {
		j.g.metrics.answered.Inc()
		if v := j.g.deps.View(); a.resp.StatusCode == http.StatusNotFound && j.req.barredFromModel(v) {
			a.close()
			return j.req.notFound(v)
		}
		j.g.deliver(j.x, j.req, a)
		return nil
	}
	err := j.clientError()
	j.dropCause()
	if j.fallback.ownError != nil && is[*refusal](err) {
		return j.fallback.ownError
	}
	return err
}

// clientError returns the job's cause as an error for the client.
func (j *job) clientError() error {
	if over := contextError(j.x.ctx); over != nil {
		return over
	}
	if j.cause.fromEngine() {
		return j.g.allFailed(j.req, j.cause, j.tried.Len())
	}
	return j.g.whyNoLease(j.req, j.cause.err)
}
