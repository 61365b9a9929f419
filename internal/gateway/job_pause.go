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
// breaks its attempt, and the failover loop resumes it. While the job waits for its engine, it offers its pauser to be paused, and states
// what that would cost. It withdraws the offer before it uses the engine's output.
// job_pause_budget.go decides whether the job can afford a pause.

// endsSoon is the remaining time of a response below which a pause is not worth it.
const endsSoon = time.Second

// makePausable gives a background job its pauser. A request with a deadline gets none, because its client cannot wait.
func (j *job) makePausable() {
	req := j.req
	settings := j.g.cfg().Resume
	isEnabled := settings.Pause && settings.Attempts != 0
	canWait := req.Priority == cluster.Low && req.Deadline.IsZero()
	_, generates := dialect.FormOf(req.Path)
	isShortBody := req.delivery == inOneBody && req.wantsShortResponse()
	mayTakeLong := generates && !req.Loads && !isShortBody
	if !isEnabled || !canWait || !mayTakeLong {
		return
	}

	_, getsKeepAlives := j.x.w.(*keepAliveWriter)
	j.pauser = &pauser{debts: &j.g.debts, caller: req.Caller, isSilent: !getsKeepAlives}
	j.claim.Pauser = j.pauser
	j.x.progress.pauser.Store(j.pauser)
}

// runPausable calls begin, which starts an attempt. If the job is paused meanwhile, runPausable drops that attempt.
// A response that the engine does not stream is generated within begin, so it starts over after a pause.
func (j *job) runPausable(granted grant, begin func(context.Context) (*attempt, *failure)) (*attempt, *failure) {
	if j.pauser == nil || granted.IsFallback() || isEntry(granted.Target) {
		return begin(j.x.ctx)
	}
	ctx := j.pauser.begin(j.x.ctx, granted.Node.ID)

	// The job is not paused while its model loads, because Ollama would give up the load. The engine's own list is checked too, since the
	// scheduler may assume for some seconds that an unloaded model is still there.
	_, isListed := granted.RunnerOf(j.req.Key())
	switch {
	case !isListed:
		j.pauser.offerAfterLoad(func() bool { return j.isLoadedOn(granted.ID()) })
	case granted.Why.Loaded:
		j.pauser.offer(repeatsPrompt, false)
	}
	a, failed := begin(ctx)
	wasPaused := j.pauser.withdraw()
	if wasPaused {
		a.closePaused()
		return nil, pausedAt(granted.Target)
	}

	// An attempt with another lease is a hedge that has won, and is not paused.
	if failed == nil && a != nil && a.lease == granted.Lease {
		a.pauser = j.pauser
	}
	return a, failed
}

// continuePausable is runPausable for the rest of the stream.
func (j *job) continuePausable(r *resumer, granted grant) (next *continuation, failed *failure) {
	_, failed = j.runPausable(granted, func(ctx context.Context) (_ *attempt, failed *failure) {
		next, failed = r.continueOn(ctx, granted, mayHedge)
		if failed != nil {
			return nil, failed
		}
		return next.attempt, nil
	})
	return next, failed
}

// isLoadedOn reports whether an engine lists the job's model as loaded now.
func (j *job) isLoadedOn(id cluster.EngineID) bool {
	engine, isKnown := j.g.deps.View().Target(id)
	if !isKnown {
		return false
	}
	_, isLoaded := engine.RunnerOf(j.req.Key())
	return isLoaded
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

// readPausable reads more of the engine's stream. A background job may be paused while it waits.
func (s *stream) readPausable() *failure {
	a := s.current
	if a.pauser != nil {
		a.pauser.offer(s.pauseCost(), a.outcome.First > 0)
	}
	err := a.readMore()
	wasPaused := a.pauser != nil && a.pauser.withdraw()

	switch {
	case wasPaused:
		s.dropHalf()
		// A hedge that has won at the same moment must give up its slot.
		if a.watch.overtaken() {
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
	tokensLeft := s.req.MaxTokens - s.tokens
	isQuick := s.gaps.n >= minGaps && time.Duration(tokensLeft)*s.gaps.mean() < endsSoon
	isNearEnd := s.req.MaxTokens > 0 && (tokensLeft <= 0 || isQuick)
	hasOnlyText := s.sent() == failover.Text
	if isNearEnd || !hasOnlyText {
		return cannotPause
	}

	hasBegun := len(s.text)+len(s.thinking) > 0
	if hasBegun && s.canContinue() {
		return repeatsPrompt
	}

	// Otherwise the response must start over, which is possible only while the client has no text.
	mayThinkAgain := len(s.text) == 0 && s.g.cfg().Resume.Thinking == thinkingRestart
	if !hasBegun || mayThinkAgain || s.sink.buffers() {
		return repeatsResponse
	}
	return cannotPause
}

// canContinue reports whether an engine can continue the response.
func (s *stream) canContinue() bool {
	hasText := len(s.text) > 0
	// No grammar guides a continuation, so structured output may turn out invalid after the client has got its beginning.
	mayEndInvalid := hasText && s.req.has(dialect.Format) && !s.sink.buffers()
	hasFailed := s.startsOver || s.refused.Load() != 0
	mayHaveOtherOutput := s.hasOtherContent || s.req.has(dialect.Tools)
	if mayEndInvalid || hasFailed || mayHaveOtherOutput {
		return false
	}

	if s.continuable == nil {
		s.continuable = s.askWhatContinues()
	}
	if hasText {
		return s.continuable.text
	}
	return s.continuable.thinking
}

// continuable says which parts of a response an engine can continue.
type continuable struct{ thinking, text bool }

// askWhatContinues asks the engine about both parts as soon as the response begins. A question at the beginning of a short text could
// arrive after the response has ended, and would then load the model again.
func (s *stream) askWhatContinues() *continuable {
	var can continuable
	r := s.resumerAfterPause()
	r.detour = cluster.AsksAboutJob
	if len(r.text) == 0 {
		can.thinking = r.canContinue(s.current.lease)

		// The result depends on the template, so any text will do.
		r.text = []byte("Yes")
	}
	can.text = r.canContinue(s.current.lease)
	return &can
}

// resumerAfterPause returns a resumer with stricter rules than after a failure. A pause can be declined, whereas a failure cannot.
func (s *stream) resumerAfterPause() *resumer {
	r := s.resumer()
	r.isPaused = true

	// Ruling out all methods that keep the text makes the response start over.
	if s.startsOver {
		r.refused = new(atomic.Uint32)
		r.refused.Store(uint32(resume.Finish.Set() | resume.Raw.Set() | resume.Probe.Set() | resume.Prefill.Set()))
	}
	return r
}

// canContinue reports whether the engine can continue the response. Where that depends on the model's template, it has the prompt
// rendered. It cannot use chooseMethod, which also counts tokens, and would wait for the job's own slot to do so.
func (r *resumer) canContinue(lease *cluster.Lease) bool {
	// The job's stream is not read meanwhile, so the check may take only as long as a stall.
	ctx, cancel := context.WithTimeout(r.x.ctx, r.g.cfg().Stall.Ceiling)
	defer cancel()
	memory := reservation{budget: &r.g.bodies}
	defer memory.release()

	facts, err := r.facts(ctx, lease)
	if err != nil {
		return false
	}
	before, _, err := r.responseFor(lease.Target, &memory)
	if err != nil {
		return false
	}

	// If Raw works, the engine need not be asked whether a better method does.
	withoutPrefill := before
	withoutPrefill.Refused |= resume.Prefill.Set()
	if method, _ := resume.Decide(withoutPrefill, facts); method == resume.Raw && r.req.ImageBytes == 0 {
		return true
	}

	// The resume methods are tried from best to worst. Raw and Probe append the text to the rendered prompt, and Prefill sends it as an
	// assistant message. No other method continues the text.
	for {
		method, _ := resume.Decide(before, facts)
		switch method {
		case resume.Raw, resume.Probe:
			var prompt rawPrompt
			prompt, err = r.rawPrompt(ctx, lease, method, before, facts)
			if err == nil {
				_, err = prompt.check(before)
			}
		case resume.Prefill:
			_, err = r.tryTemplate(ctx, lease, before, facts)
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
	claim := j.editClaim()
	claim.YieldsUntil = yieldsUntil
	claim.FallbackPolicy = min(claim.FallbackPolicy, cluster.FallBackIfAlone)

	if s := j.stream; s != nil {
		j.cause = paused
		s.window = s.firstWindow()
		s.current.closePaused()
	} else {
		// The request will be sent again, and the paused attempt does not count.
		j.x.attempts.Add(-1)
	}

	j.lackWindow = nil
	j.x.progress.pauses.Add(1)
	j.g.deps.Log.Info("paused a background job for other requests", "id", j.x.id, "on", paused.target.Name())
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
	claim.Purpose = cluster.ForRetry
	claim.FallbackPolicy = j.claim.FallbackPolicy
	claim.Pauser = j.pauser
	claim.YieldsUntil = j.claim.YieldsUntil
	claim.PausedOn = s.current.target.ID()

	excluded := slices.Concat(j.tried.InBackoff(time.Now()), j.lackWindow)
	if j.savesLastResume() {
		excluded = append(excluded, s.brokenBy...)
	}
	granted, err := j.g.lease(j.x, claim, excluded, inQueue)
	j.search = search{began: time.Now(), deadline: time.Now().Add(j.searchTimeout())}
	if err != nil {
		return noLease(err)
	}

	r := s.resumerAfterPause()
	r.onLoaded = func() { j.pauser.offer(repeatsPrompt, false) }
	next, failed := j.continuePausable(r, granted)
	switch {
	case failed != nil && errors.Is(failed.err, errSmallWindow):
		// As with a full engine, the job goes back to the queue. There it waits for another engine than this one.
		j.lackWindow = append(j.lackWindow, granted.ID())
		failed.kind = failover.Full
		return failed
	case failed != nil:
		return failed
	case next.attempt == nil:
		// The response lacks only its closing records.
		s.writeEnd(s.missingEnd(next))
		return nil
	}

	r.noteTruncation(next.fit)
	if r.truncatedTo > 0 {
		j.noteLostWindow(r.truncatedTo)
	}
	j.x.progress.setTarget(next.target)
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
