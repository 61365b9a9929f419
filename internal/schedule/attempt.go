package schedule

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// attempt is one request at one engine.
type attempt struct {
	r      *cluster.Claim
	engine *engineState
	stats  *modelStats

	// What was known when the request was sent.
	sentAt              time.Time
	nodeRequestsAtSend  int     // requests at the engine, including this one
	modelRequestsAtSend int     // requests for the model at the engine, including this one and all those of other gateways
	soleGateway         bool    // the engine had no requests of other gateways
	expectedPrefill     float64 // seconds of prefill on an otherwise idle node
	expected            speed   // the speed by which the engine was chosen
	onCPU               float64 // as in the offer
	network             float64 // as in the offer
	promptTokens        float64 // as in the offer
	synthetic           bool    // the request is a speed probe; see speed_probe.go
	turn                turn
	freshBytes          int           // size of the prompt and its images, without the cached part
	hasSlot             bool          // one of the known slots was free
	racesTrials         int           // modelRequestsAtSend, plus the trials that may have overtaken this request
	trial               bool          // see slots.go
	cold                bool          // the request makes the engine load the model
	loading             bool          // the request waits for a load of the model, its own or another request's
	foreign             bool          // another gateway sent the request to this node, and learns speeds from it
	yielded             bool          // the hedge was told to give its slot back
	pausing             bool          // the job was told to pause
	assumedModels       []*modelStats // the models that this load brings or evicts; nil after the load

	beganAt         time.Time // time of the first token; the zero time if there was none yet, or the response is not a stream
	secondsAtBegin  float64   // the engine's requestSeconds at that time
	firstEndAt      time.Time // the first end of another request at the engine after this one was sent
	servedFrom      time.Time // since when the request has certainly had a slot; the zero time before the first sign of its response
	firstSignOnTime bool      // its first sign came as soon as that of the fastest similar response
	refused         bool      // the engine or its node had no slot for the request
	slotReturned    bool      // the slot was returned before the attempt ended; see cluster.Lease.Slow
	lackedSlot      bool      // see checkLimit
	parked          bool      // the request has waited for a reload without a slot, so its times say nothing about the engine
	done            bool
}

// start records that the request is sent.
func (a *attempt) start(now time.Time) {
	n := a.engine
	p := a.stats
	r := a.r
	a.sentAt = now
	p.breaker.sent(now)
	p.runnerKnown = true
	p.runner = r.Runner
	p.numCtx = r.NumCtx
	p.usedAt = now
	if r.HasKeepAlive {
		p.defaultKeepAlive = false
	} else if !p.defaultKeepAlive { // it becomes true only if this request loads the model
		p.defaultKeepAlive = !p.isLoaded(now) && p.loaded == nil
	}
	if r.Loads {
		return
	}
	n.addRequestSeconds(now)
	n.running = append(n.running, a)
	p.busy++
	p.noteLoaded() // the engine loads the model if it must
	a.secondsAtBegin = n.requestSeconds
	a.nodeRequestsAtSend = n.requests()
	a.modelRequestsAtSend = p.busy + n.foreign
	a.soleGateway = n.foreign == 0
	if a.trial {
		p.reportAllowsTrial = false
		a.markOvertakable(now)
	}
	if len(r.Prefix) > 0 {
		p.rememberPrompt(r.Prefix)
	}
}

// markOvertakable marks the requests that were sent just before this trial. The trial may arrive first and take the slot of one of them.
func (a *attempt) markOvertakable(now time.Time) {
	for _, other := range a.engine.running {
		if other.stats == a.stats && now.Sub(other.sentAt) <= reorderTime {
			other.hasSlot = false
			other.racesTrials = a.modelRequestsAtSend
		}
	}
}

// returnSlot records that the engine no longer works on the request.
func (a *attempt) returnSlot(now time.Time) {
	n := a.engine
	p := a.stats
	p.usedAt = now
	if a.r.Loads {
		return
	}
	n.addRequestSeconds(now)
	n.running = slices.DeleteFunc(n.running, func(other *attempt) bool { return other == a })
	p.busy--
	if p.busy == 0 {
		p.stopTimers()
	}
	n.freedAt = now
	if a.refused { // it had no slot, so it frees none
		return
	}
	for _, other := range slices.Backward(n.running) {
		if other.sawAnotherEnd() { // and so have all older ones
			break
		}
		other.firstEndAt = now
	}
}

// startAttempt starts an attempt and returns its lease. foreign says that another gateway sent the request to this node.
func (s *Scheduler) startAttempt(round *round, o *offer, r *cluster.Claim, foreign bool) *cluster.Lease {
	a := newAttempt(o, r, foreign)
	lease := &cluster.Lease{Target: o.Target, Trial: a.trial}
	leavesFreeSlot := o.busy+1 < o.limit
	takesIdleSlot := a.hasSlot && round.now.Sub(o.state.freedAt) > heartbeatLag
	if leavesFreeSlot || takesIdleSlot {
		o.stats.sparedAt = round.now
	}
	if !a.synthetic {
		o.pauseJobs(r)
	}
	a.start(round.now)
	s.settle(round, a, o)
	if !a.synthetic {
		s.model(r.Key()).noteDemand(round.now)
		if probe := a.engine.speedProbe; probe != nil {
			probe.giveWay(a)
		}
	}
	if a.cold {
		a.assumeLoad(round.now, o)
	}
	if a.trial {
		s.planGrowth(round, o)
	}
	s.pauseIfSlotIsMissing(a, o)
	s.connectLease(lease, a)
	return lease
}

// newAttempt returns the attempt of a request that accepts an offer.
func newAttempt(o *offer, r *cluster.Claim, foreign bool) *attempt {
	return &attempt{
		r:               r,
		engine:          o.state,
		stats:           o.stats,
		expectedPrefill: o.idlePrefill,
		expected:        o.speed,
		onCPU:           o.onCPU,
		network:         o.network,
		promptTokens:    float64(o.promptTokens),
		synthetic:       o.synthetic,
		freshBytes:      max(r.PromptBytes-o.cachedBytes, 0) + r.ImageBytes,
		hasSlot:         o.busy < o.limit,
		trial:           o.trial && !o.free,
		cold:            !o.warm,
		loading:         !o.warm || !o.stats.loadingSince.IsZero(),
		foreign:         foreign,
	}
}

// connectLease sets the functions by which the holder of a lease reports the progress of the attempt.
func (s *Scheduler) connectLease(lease *cluster.Lease, a *attempt) {
	lease.Crowded = func(retryAfter time.Duration) int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return a.engineWasFull(retryAfter, time.Now())
	}
	lease.Began = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		now := time.Now()
		if a.parked {
			a.leaveParked()
			a.takeSlotAgain(now)
		}
		s.firstToken(a, now)
		a.endLoad(now, viewLag)
		s.dispatch(now)
	}
	lease.Slow = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.returnSlotEarly(a)
	}
	lease.Parked = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !a.done && !a.parked {
			a.engine.parked = append(a.engine.parked, a)
		}
		a.parked = true
		a.trial = false
		a.loading = true
		a.modelRequestsAtSend = 0
		s.returnSlotEarly(a)
	}
	lease.Done = func(o cluster.Outcome) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.finishAttempt(a, o)
	}
}

// returnSlotEarly gives the slot of a request that has not ended to the next one.
func (s *Scheduler) returnSlotEarly(a *attempt) {
	if a.done || a.slotReturned {
		return
	}
	now := time.Now()
	a.slotReturned = true
	a.returnSlot(now)
	s.dispatch(now)
}

func (a *attempt) leaveParked() {
	a.engine.parked = slices.DeleteFunc(a.engine.parked, func(other *attempt) bool { return other == a })
}

// takeSlotAgain undoes returnSlotEarly.
func (a *attempt) takeSlotAgain(now time.Time) {
	if a.done || a.r.Loads {
		return
	}
	a.slotReturned = false
	a.engine.addRequestSeconds(now)
	a.engine.running = append(a.engine.running, a)
	a.stats.busy++
}

// finishAttempt learns from the outcome, returns the slot and gives it to the next request.
func (s *Scheduler) finishAttempt(a *attempt, o cluster.Outcome) {
	if a.done {
		return
	}
	a.done = true
	a.leaveParked()
	now := time.Now()
	o = plausible(o, a.r, now.Sub(a.sentAt))
	if o.Result == cluster.Full {
		a.nodeWasFull(o.Slots)
		prolong(&a.stats.yieldUntil, o.RetryAfter, now)
	}
	if a.refused { // a refusal is not a failure, and the request keeps its place in the queue
		o = cluster.Outcome{}
		a.r.Returns = true
		a.stats.forgetPrompt(a.r.Prefix)
	} else {
		s.learnOutcome(a, o, now)
		s.queue.correctCost(a.r, o)
		defer s.announceFreeSlot(a)
	}
	s.endTurn(a, o, now)
	a.endLoad(now, 0)
	if !a.slotReturned {
		a.returnSlot(now)
	}
	a.stats.breaker.ended(now, o)
	s.model(a.r.Key()).usedAt = now
	s.dispatch(now)
}

// learnOutcome updates what is known about the engine from a request that was not refused.
func (s *Scheduler) learnOutcome(a *attempt, o cluster.Outcome, now time.Time) {
	if o.Paused {
		a.notePause(now)
		return
	}
	switch o.Result {
	case cluster.TooLong: // the engine has only loaded the model
		a.endLoad(now, viewLag)
		a.stats.forgetPrompt(a.r.Prefix)
	case cluster.Answered:
		// Without a first token, the engine has refused the request. The pace of a slow client or of a replay is not the engine's speed.
		worked := o.First > 0 && !a.r.Piece && !a.slotReturned && !a.parked
		resumed := a.r.Purpose == cluster.ForTakeover || a.r.WasPaused()
		if worked && !a.foreign && !resumed {
			s.learn(a, o, now)
		}
		if worked && !a.r.Loads {
			a.stats.servedAt = now
			s.learnSlots(a, o, now)
		}
		a.endLoad(now, viewLag)
	case cluster.Abandoned, cluster.Overloaded:
		a.learnFromAbandoned(o, now)
		mayHaveLackedSlot := a.beganAt.IsZero() && !a.loading
		if mayHaveLackedSlot {
			a.stopTrials(0, now)
		}
	}
}
