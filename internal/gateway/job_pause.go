package gateway

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// A background job, which is a request with low priority, is paused when the scheduler needs its engine for a higher one. The pause
// breaks its attempt, and the failover loop resumes it. pauser.go decides whether it can afford that.

// endsSoon is the remaining time of a response below which a pause is not worth it.
const endsSoon = time.Second

// makePausable gives a background job its pauser. A client with a deadline has said that it cannot wait.
func (j *job) makePausable() {
	req, settings := j.req, j.g.cfg().Resume
	_, generates := dialect.FormOf(req.Path)
	isStreamed := generates && req.delivery != inOneBody && !req.Loads
	if req.Priority != cluster.Low || !settings.Pause || settings.Attempts == 0 || !isStreamed || !req.Deadline.IsZero() {
		return
	}
	_, getsKeepAlives := j.x.w.(*keepAliveWriter)
	j.pauser = &pauser{debts: &j.g.debts, caller: req.Caller, isSilent: !getsKeepAlives}
	j.claim.Pauser = j.pauser
	j.x.progress.pauser.Store(j.pauser)
}

// runPausable runs the beginning of an attempt, which returns nil after a failure. If the job is paused meanwhile, it drops the attempt.
func (j *job) runPausable(granted grant, begin func(context.Context) (*attempt, *failure)) (*attempt, *failure) {
	if j.pauser == nil || granted.IsFallback() || isEntry(granted.Target) {
		return begin(j.x.ctx)
	}
	ctx := j.pauser.begin(j.x.ctx, granted.Node.ID)

	// Ollama would give up a load with its request. The scheduler may assume for some seconds that an unloaded model is still there.
	if _, isListed := granted.RunnerOf(j.req.Key()); granted.Why.Loaded && isListed {
		j.pauser.offer(repeatsPrompt, false)
	}
	a, failed := begin(ctx)
	if j.pauser.withdraw() {
		a.closePaused()
		return nil, pausedAt(granted.Target)
	}
	if failed == nil && a != nil && a.lease == granted.Lease { // otherwise a hedge has won
		a.pauser = j.pauser
	}
	return a, failed
}

func pausedAt(engine cluster.Target) *failure {
	return &failure{kind: failover.Paused, err: errPaused, target: engine}
}

// closePaused ends an attempt without blaming its engine. It may be called on nil.
func (a *attempt) closePaused() {
	if a != nil {
		a.outcome = cluster.Outcome{Paused: true}
		a.close()
	}
}

// readPausable is readMore, during which a background job may be paused.
func (s *stream) readPausable() *failure {
	a := s.from
	if a.pauser != nil {
		a.pauser.offer(s.pauseCost(), a.outcome.First > 0)
	}
	err := a.readMore()
	switch {
	case a.pauser != nil && a.pauser.withdraw():
		s.dropHalf()
		if a.watch.overtaken() { // a hedge has won at the same moment, and holds a slot
			next, _ := a.watch.successor()
			next.drop()
		}
		return pausedAt(a.target)
	case err != nil:
		return s.broken(err)
	}
	return nil
}

// pauseCost returns what the response would lose by a pause. Text that the client has cannot be taken back, so such a response is
// paused only if an engine can continue it.
func (s *stream) pauseCost() pauseCost {
	tokensLeft := s.req.MaxTokens - s.pieces
	isQuick := s.gaps.n >= minGaps && time.Duration(tokensLeft)*s.gaps.mean() < endsSoon
	isNearEnd := s.req.MaxTokens > 0 && (tokensLeft <= 0 || isQuick)
	if isNearEnd || s.sent() != failover.Text {
		return cannotPause
	}

	hasBegun := len(s.text)+len(s.thinking) > 0
	if hasBegun && s.canContinue() {
		return repeatsPrompt
	}
	mayThinkAgain := len(s.text) == 0 && s.g.cfg().Resume.Thinking == thinkingRestart
	if !hasBegun || mayThinkAgain || s.sink.buffers() {
		return repeatsResponse
	}
	return cannotPause
}

// canContinue reports whether an engine can continue the response. It asks the engine once for the thinking, and once for the text.
func (s *stream) canContinue() bool {
	hasText := len(s.text) > 0
	mayEndInvalid := hasText && s.req.has(dialect.Format) && !s.sink.buffers()
	hasFailed := s.startsOver || s.refused.Load() != 0
	if mayEndInvalid || s.foreign || hasFailed || s.req.has(dialect.Tools) {
		return false
	}

	known := &s.continuesThinking
	if hasText {
		known = &s.continuesText
	}
	if *known == nil {
		*known = new(s.resumerAfterPause().canContinue(s.from.lease))
	}
	return **known
}

// resumerAfterPause returns a resumer with the rules for pauses. A failover must not follow them, since it has no choice but to resume.
func (s *stream) resumerAfterPause() *resumer {
	r := s.resumer()
	r.isPaused = true
	if s.startsOver {
		r.refused = new(atomic.Uint32)
		r.refused.Store(uint32(resume.Raw.Set() | resume.Probe.Set() | resume.Prefill.Set()))
	}
	return r
}

// checkTimeout bounds canContinue, during which the job's stream is not read.
const checkTimeout = 2 * time.Second

// canContinue tells whether the engine can continue the response. Where that depends on the model's template, it has the prompt rendered.
// It cannot call descend, which also counts tokens, and would wait for the job's own slot to do so.
func (r *resumer) canContinue(lease *cluster.Lease) bool {
	ctx, cancel := context.WithTimeout(r.x.ctx, checkTimeout)
	defer cancel()
	memory := loan{of: &r.g.bodies}
	defer memory.giveBack()
	facts, err := r.facts(ctx, lease)
	if err != nil {
		return false
	}
	before, _, err := r.responseFor(lease.Target, &memory)
	if err != nil {
		return false
	}
	for {
		method, _ := resume.Decide(before, facts)
		switch {
		case method == resume.Raw && r.req.ImageBytes == 0:
			return true
		case method == resume.Raw, method == resume.Probe:
			var prompt rawPrompt
			if prompt, err = r.rawPrompt(ctx, lease, method, before, facts); err == nil {
				_, err = prompt.check(before)
			}
		case method == resume.Prefill:
			_, err = r.prefilled(ctx, lease, new(continuation), before, facts)
		default:
			return false
		}
		if err == nil {
			return true
		}
		before.Refused |= method.Set()
	}
}

// notePause frees the slot of a paused job, and prepares its claim for the wait. A pause is no reason to use a fallback provider.
func (j *job) notePause(paused *failure, yieldsUntil time.Time) {
	claim := j.narrow()
	claim.YieldsUntil = yieldsUntil
	claim.FallbackPolicy = min(claim.FallbackPolicy, cluster.FallBackIfAlone)
	if s := j.stream; s != nil {
		j.cause, s.window = paused, s.firstWindow()
		s.from.closePaused()
	} else {
		j.x.attempts--
	}
	j.lackWindow = nil
	j.x.progress.pauses.Add(1)
	j.g.deps.Log.Info("paused a background job for a request of higher priority", "id", j.x.id, "on", paused.target.Name())
}

// noteFailedContinuation ends a continuation that has turned out wrong. The job goes back to the queue, and then starts over.
func (j *job) noteFailedContinuation(failed *failure) {
	s := j.stream
	j.cause = failed
	s.startsOver = true
	s.leave(cluster.Abandoned)
	j.g.deps.Log.Info("a background job cannot be continued; starting it over", "id", j.x.id, "why", failed.err)
}

// unpause waits for an engine, and has it resume the stream. If that fails, the search for a successor begins.
func (j *job) unpause() *failure {
	s := j.stream
	claim := s.takeoverClaim()
	claim.Purpose, claim.FallbackPolicy = cluster.ForRetry, j.claim.FallbackPolicy
	claim.Pauser, claim.YieldsUntil = j.pauser, j.claim.YieldsUntil
	claim.PausedOn = s.from.target.ID()
	granted, err := j.g.lease(j.x, claim, slices.Concat(j.tried.InBackoff(time.Now()), j.lackWindow), inQueue)
	j.search = search{began: time.Now(), deadline: time.Now().Add(j.patience())}
	if err != nil {
		return noLease(err)
	}

	r := s.resumerAfterPause()
	r.onLoaded = func() { j.pauser.offer(repeatsPrompt, false) }
	var next *continuation
	_, failed := j.runPausable(granted, func(ctx context.Context) (_ *attempt, failed *failure) {
		if next, failed = r.continueOn(ctx, granted, mayHedge); failed != nil {
			return nil, failed
		}
		return next.attempt, nil
	})
	switch {
	case failed != nil && errors.Is(failed.err, errSmallWindow):
		j.lackWindow = append(j.lackWindow, granted.ID())
		failed.kind = failover.Full
		return failed
	case failed != nil:
		return failed
	case next.attempt == nil:
		s.writeEnd(s.missingEnd(next.count))
		return nil
	}

	r.noteTruncation(next.fit)
	if r.truncatedTo > 0 {
		j.noteLostWindow(r.truncatedTo)
	}
	j.x.progress.at(next.target)
	s.splice(next)
	return j.relay()
}

// noteLostWindow reports that the job goes on with a truncated prompt, for example because a game has taken the VRAM. Ollama alone
// would have truncated it from the start, but would not have failed.
func (j *job) noteLostWindow(window int) {
	j.x.truncation.unwanted = !j.req.has(dialect.Truncation)
	j.x.setTruncation(window)
	j.g.deps.Log.Warn("a paused job cannot get its context window back; truncating its prompt", "id", j.x.id, "tokens", window)
}
