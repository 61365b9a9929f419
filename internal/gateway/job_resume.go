package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// search is the state of the search for a successor, which is an engine that resumes a stream.
type search struct {
	began    time.Time
	deadline time.Time
	last     *failure           // of the last engine that was asked; nil before the first
	passed   []cluster.EngineID // the engines to which a drained stream could not move
}

// relay passes the present engine's stream on, until it ends or breaks.
func (j *job) relay() *failure {
	j.last, j.cause = failover.Relay, nil
	return j.stream.relay()
}

// noteBreak records how the present engine's stream has stopped, and begins the search for a successor.
func (j *job) noteBreak(broken *failure) {
	s, now := j.stream, time.Now()
	j.cause, s.window = broken, s.firstWindow()
	j.search = search{began: now.Add(-broken.silent), deadline: now.Add(j.patience())}
	switch broken.kind {
	case failover.Overtaken:
		s.leave(cluster.Overloaded)
		return
	case failover.HiddenError: // more likely a malformed call than a dead runner
		s.leave(cluster.Abandoned)
	case failover.Broke, failover.EngineError:
		s.from.outcome.Result = cluster.Failed
		s.from.close()
	default: // the engine has not failed
		return
	}
	s.breaks++
	j.tried.BackOff(broken.target.ID(), now, 0)
	j.tried.BackOffAgain(now)
}

// splitWait is how long a broken response of a split model waits for its head node. No other node can take its place.
const splitWait = 8 * time.Second

// patience returns how long the search for a successor may take.
func (j *job) patience() time.Duration {
	wait := j.g.cfg().Resume.Wait
	if j.cause.kind == failover.Drained {
		return wait
	}
	if punched := j.g.deps.WasPunched; punched != nil && punched(j.stream.from.target.Node.ID) {
		wait *= 4 // such a connection ends after seconds of silence, where TCP would have waited for the network to recover
	}
	if model, _ := j.stream.first.Model(j.req.Key()); model.Spread != "" {
		return min(wait, splitWait)
	}
	return wait
}

// noteSuccessor records that an engine has not taken the stream over.
func (j *job) noteSuccessor(failed *failure) {
	if !failed.fromEngine() {
		return
	}
	j.search.last = failed
	switch id := failed.target.ID(); {
	case failed.kind == failover.MethodFailed: // the same engine may resume it by another method
	case j.last == failover.Move: // it may still resume the stream if that breaks
		j.search.passed = append(j.search.passed, id)
	case failed.kind == failover.Rejected:
		j.tried.Ban(id, time.Now())
	default:
		j.tried.BackOff(id, time.Now(), failed.retryAfter)
	}
}

// leftForStream returns which engines could still serve a stream.
func (j *job) leftForStream() (left failover.Left) {
	if isEntry(j.stream.first) { // only the entry node knows
		return left
	}
	v, digest := j.g.deps.View(), j.stream.digest()
	for _, r := range sortHolders(v, j.req).fit {
		switch {
		case !r.Serves() || !j.tried.BackoffEnd(r.ID()).IsZero():
		case r.Model.IsKin(digest):
			left.Same = failover.Now
		case !j.tried.Has(r.ID()):
			left.Other = true
		}
	}
	left.Fallback = j.mayStartOverAtFallback(v)
	if (j.last == failover.Relay && j.isLostAtFallback(v)) || (j.last == failover.Resume && j.allInLongBackoff(v)) {
		left.Same = failover.None
	}
	return left
}

// allInLongBackoff reports whether every engine with the stream's model stays in backoff for longer than gateway.resume.wait.
func (j *job) allInLongBackoff(v *cluster.View) bool {
	late := time.Now().Add(j.g.cfg().Resume.Wait)
	return !slices.ContainsFunc(v.Holders(j.req.Key()), func(r cluster.Replica) bool {
		return r.Model.IsKin(j.stream.digest()) && j.tried.BackoffEnd(r.ID()).Before(late)
	})
}

// resume has another engine continue the broken stream.
func (j *job) resume() *failure {
	granted, err := j.awaitSuccessor()
	if err != nil {
		return noLease(err)
	}
	next, failed := j.stream.resumer().continueOn(j.x.ctx, granted, mayHedge)
	if failed != nil {
		return failed
	}
	return j.switchTo(next)
}

// awaitSuccessor looks for an engine until the search's time is over. An engine that can try another method always gets its turn.
func (j *job) awaitSuccessor() (grant, error) {
	due := j.search.last == nil || j.search.last.kind == failover.MethodFailed
	for j.x.ctx.Err() == nil {
		if !due && !time.Now().Before(j.searchEnd()) {
			return grant{}, errNoSlot
		}
		granted, err := j.g.lease(j.x, j.stream.takeoverClaim(), j.tried.InBackoff(time.Now()), ifFree)
		if err == nil {
			return granted, nil
		}
		due = false
		periodic.Sleep(j.x.ctx, min(failover.FirstBackoff, time.Until(j.searchEnd())))
	}
	return grant{}, context.Cause(j.x.ctx)
}

// offlineWait is how long a relay's broken response waits while no node responds. Its own network may come back.
const offlineWait = 2 * time.Minute

// searchEnd returns when the search for a successor is over.
func (j *job) searchEnd() time.Time {
	last := cmp.Or(j.search.last, j.cause).kind
	if isEntry(j.stream.first) && (last == failover.Broke || last == failover.Unreachable) {
		return j.search.began.Add(offlineWait)
	}
	return j.search.deadline
}

// switchTo goes on with the stream from a successor, or ends it if only the closing records are missing.
func (j *job) switchTo(next *continuation) *failure {
	s, broken, p := j.stream, j.cause, &j.x.progress
	gap := time.Since(j.search.began)
	s.traceResume(j.search.began, broken, next)
	if next.attempt == nil {
		s.writeEnd(s.missingEnd(next.count))
		j.logResume(next.method, "", gap)
		return nil
	}
	if broken.kind != failover.Drained {
		p.failedAt(broken.target)
	}
	p.broke.Store(new(broken.label()))
	p.at(next.target)
	p.resumed.Store(int64(s.pieces))
	p.resumes.Add(1) // last, so that whoever sees it sees the others
	j.g.metrics.resumeGap.Observe(gap.Seconds())
	j.logResume(next.method, next.target.Name(), gap)
	s.splice(next)
	return j.relay()
}

// logResume counts a resume and logs it.
func (j *job) logResume(method resume.Method, node string, gap time.Duration) {
	broken := j.cause
	j.g.metrics.resumes.WithLabelValues(broken.label(), method.String()).Inc()
	j.g.deps.Log.Info("resumed an interrupted stream", "id", j.x.id, "broke", broken.label(), "why", broken.err,
		"failed", broken.target.Name(), "method", method, "node", node, "pieces", j.stream.pieces, "pause", gap)
}

// dropStream forgets an aggregated response, of which the client has nothing, so that the request can start over.
func (j *job) dropStream(action failover.Action) {
	broken := j.cause
	j.g.deps.Log.Info("regenerating an interrupted response", "id", j.x.id, "broke", broken.label(), "why", broken.err,
		"failed", broken.target.Name())
	j.stream.traceResume(j.search.began, broken, nil)
	j.stream.close()
	j.stream, j.cause, j.retried, j.errors = nil, nil, false, failover.Errors{}
	j.fallback.ownError = nil // a fallback provider may be tried again
	j.x.progress.failedAt(broken.target)
	j.x.w.Header().Del(engineHeader)
	j.x.w.Header().Del(otherVersionHeader)
	if action == failover.StartOverUnstreamed {
		d := j.req.withText(resume.WithoutStream(j.req.text))
		d.delivery = inOneBody
		j.req, j.tried = d.done(), failover.Tried{} // the same engine may get it, since Ollama replaces a dead runner
	}
}

// failStream ends a stream with an error. why is the decision's reason, or "".
func (j *job) failStream(why string) {
	s, broken := j.stream, j.cause
	last := cmp.Or(j.search.last, broken)
	if why != "" || j.last == failover.Resume {
		s.traceResume(j.search.began, broken, nil)
	}
	switch over := contextError(j.x.ctx); {
	case over != nil:
		s.abandon()
		s.interrupted(over)
	case last.kind == failover.BadOutput:
		s.failAsEngine(last.err)
	case last.kind == failover.Untranslatable:
		s.failForRetry(last.err.Error())
	default:
		j.g.metrics.resumes.WithLabelValues(broken.label(), "failed").Inc()
		j.failUnresumed(cmp.Or(why, j.search.result().Error()))
	}
}

// failUnresumed tells the client that no engine can resume its response.
func (j *job) failUnresumed(why string) {
	failed := j.cause.target
	if quota := quotaReason(failed, j.cause.err); quota != "" {
		j.stream.failWith(j.x.refuseUntilTomorrow(quota))
		return
	}
	who := "node " + failed.Name()
	if failed.IsFallback() {
		who = "the fallback provider " + failed.Engine.Name
	}
	j.stream.failForRetry(fmt.Sprintf("%s failed in the middle of the response (%v), and no other node could resume it: %s",
		who, j.cause.err, why))
}

// result returns why the search has found no successor.
func (s *search) result() error {
	switch {
	case s.last == nil:
		return errors.New("no other healthy node has the same model")
	case s.last.kind == failover.CannotResume:
		return s.last.err
	}
	return fmt.Errorf("node %s: %w", s.last.target.Name(), s.last.err)
}
