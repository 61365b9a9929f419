package gateway

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// This file has the steps of the failover loop before the client has received anything. job.cause is the last failure. If that is an
// engine's error response, it stays open until another engine takes the request, because the client gets it if none does.

// tryNextEngine sends the client's request to the next engine, and passes its response on.
func (j *job) tryNextEngine(action failover.Action) *failure {
	// The failed attempt's slot is freed first, or else two requests might wait for each other's slot.
	if j.cause != nil {
		j.cause.response.freeSlot()
	}
	granted, err := j.lease(action)
	if err != nil {
		return noLease(err)
	}
	if ctxErr := contextError(j.x.ctx); ctxErr != nil {
		granted.release()
		return noLease(ctxErr)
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
	// So far, an alias's next model was preferred to a fallback provider if this model's engines were down. Once the response has
	// begun, no other model can help, so a provider may step in then too.
	if j.claim.FallbackPolicy == cluster.FallBackIfBusy {
		j.editClaim().FallbackPolicy = cluster.FallBackIfAlone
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
	if j.req.prefersHere && action == failover.Begin {
		return j.leaseHere()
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
		j.retried = true
		j.tried = failover.Tried{}
		if !periodic.Sleep(j.x.ctx, retryBackoff) {
			return grant{}, context.Cause(j.x.ctx)
		}
	}

	// A retry goes ahead of the requests that have not had their turn.
	j.editClaim().Purpose = cluster.ForRetry
	return j.g.lease(j.x, j.claim, j.tried.All(), inQueue)
}

// editClaim copies the claim and returns the copy, which the caller may change for the next attempt. The scheduler may
// still hold the old one.
func (j *job) editClaim() *cluster.Claim {
	j.claim = new(*j.claim)
	return j.claim
}

// attempt sends the request to a leased engine. A hedge may respond in its place.
func (j *job) attempt(granted grant) (*attempt, *failure) {
	x := j.x
	x.attempts.Add(1)
	x.progress.setTarget(granted.Target)
	x.progress.why.Store(&granted.Why)

	a, failed := j.runPausable(granted, func(ctx context.Context) (*attempt, *failure) {
		return j.startRecallable(ctx, granted)
	})
	if ctxErr := contextError(x.ctx); ctxErr != nil {
		x.spent.worked.Store(true)
		a.close()
		j.g.metrics.abandoned.Inc()
		return nil, &failure{kind: failover.Ended, err: ctxErr}
	}

	hedgeWon := a != nil && a.lease != granted.Lease
	if hedgeWon {
		x.progress.why.Store(&cluster.Choice{
			Silent:         granted.Name(),
			Loaded:         a.lease.Why.Loaded,
			FallbackReason: a.lease.Why.FallbackReason,
		})
		x.progress.setTarget(a.target)
	}
	return a, failed
}

// startRecallable starts an attempt. If the scheduler recalls it before the response begins, it fails as if the engine were full.
func (j *job) startRecallable(ctx context.Context, granted grant) (*attempt, *failure) {
	if granted.OnRecall == nil {
		return j.g.start(ctx, j.x, j.req, granted, mayHedge)
	}

	// The attempt either begins or is recalled. Whichever comes first sets settled.
	var settled atomic.Bool
	ctx, cancel := context.WithCancelCause(ctx)
	granted.OnRecall(func() {
		if settled.CompareAndSwap(false, true) {
			cancel(crowdedError{})
		}
	})

	a, failed := j.g.start(ctx, j.x, j.req, granted, mayHedge)
	hedgeWon := a != nil && a.lease != granted.Lease
	if settled.CompareAndSwap(false, true) || hedgeWon {
		return a, failed
	}
	a.close()
	return nil, failedAt(granted.Target, crowdedError{})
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
		// The scheduler has granted no engine. An earlier failure usually remains the cause. But if another engine could serve the
		// request and only has no room, the client must hear that.
		if is[*cluster.NoRoomError](failed.err) && j.cause != nil && j.cause.response == nil {
			j.moveOn()
		}
		if j.cause == nil {
			j.cause = failed
		}
		return
	}

	failed.narrowClaim(j.editClaim())

	// In the first two cases the engine has not worked on the request, so the attempt does not count.
	switch failed.kind {
	case failover.MayNotFit:
		j.claim.Purpose = cluster.ForRetry
		j.x.attempts.Add(-1)
	case failover.Full:
		j.x.attempts.Add(-1)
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

	// The permission to fall back because the cluster's own engines were unreachable holds for only one attempt.
	if j.claim.FallbackPolicy == cluster.FallBackIfTried {
		j.editClaim().FallbackPolicy = cluster.FallBackIfAlone
	}
}

// moveOn records and drops the last failure, because another engine gets the request.
func (j *job) moveOn() {
	if j.cause.fromEngine() && j.cause.kind != failover.TooLong {
		j.x.progress.setFailed(j.cause.target)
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
		// The gateway knows better than an engine's 404 if only a forbidden fallback provider has the model, or an unseen node may.
		v := j.g.deps.View()
		knowsBetter := j.req.barredFromModel(v) || j.req.whyModelMayExist(v) != nil
		if a.resp.StatusCode == http.StatusNotFound && knowsBetter {
			a.close()
			return j.req.notFound(v)
		}
		j.g.deliver(j.x, j.req, a)
		return nil
	}

	// If a fallback provider has failed too, the client hears why the cluster's own engines have failed.
	err := j.clientError()
	j.dropCause()
	if j.fallback.ownError != nil && is[*refusal](err) {
		return j.fallback.ownError
	}
	return err
}

// clientError returns the job's cause as an error for the client.
func (j *job) clientError() error {
	if ctxErr := contextError(j.x.ctx); ctxErr != nil {
		return ctxErr
	}
	if j.cause.fromEngine() {
		return j.g.allFailed(j.req, j.cause, j.tried.Len())
	}
	return j.g.whyNoLease(j.req, j.cause.err)
}
