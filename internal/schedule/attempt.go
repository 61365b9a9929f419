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
	sentAt                       time.Time
	nodeRequests                 int     // requests at the node, including this one
	modelRequests                int     // requests for the model, including this one
	onlyOwn                      bool    // the node had no requests of other gateways
	expectedPrefill              float64 // seconds to read the prompt on an otherwise idle node
	expected                     speed   // by which the engine was chosen
	onCPU, network, promptTokens float64 // as in the offer
	synthetic                    bool    // see speed_probe.go
	turn                         turn
	freshBytes                   int           // of the prompt and its images, without the cached part
	hasSlot                      bool          // one of the known slots was free
	racesTrials                  int           // modelRequests with the trials that may have overtaken this request
	trial                        bool          // see slots.go
	cold                         bool          // the request makes the engine load the model
	loading                      bool          // the request waits for a load of the model, its own or another request's
	foreign                      bool          // another gateway sent the request to this node, and learns speeds from it
	yielded                      bool          // the hedge was told to give its slot back
	pausing                      bool          // the job was told to pause
	assumedModels                []*modelStats // the models that this load brings or evicts; nil after the load

	beganAt        time.Time // first token; the zero time if there was none yet, or the response is not a stream
	secondsAtBegin float64   // the node's requestSeconds at that time
	firstEndAt     time.Time // the first end of another request at the node, after this one was sent
	servedFrom     time.Time // since when the request surely has a slot; the zero time before the first sign of its response
	punctual       bool      // its first sign came as soon as that of the fastest similar response
	refused        bool      // the engine or its node had no slot for the request
	slotReturned   bool
	done           bool
}

// start records that the request is sent.
func (a *attempt) start(now time.Time) {
	n, p, r := a.engine, a.stats, a.r
	a.sentAt = now
	p.breaker.sent(now)
	p.runnerKnown, p.runner, p.numCtx, p.usedAt = true, r.Runner, r.NumCtx, now
	p.defaultKeepAlive = !r.HasKeepAlive && (p.defaultKeepAlive || !p.isLoaded(now) && p.loaded == nil)
	if r.Loads {
		return
	}
	n.addRequestSeconds(now)
	n.running = append(n.running, a)
	p.busy++
	p.noteLoaded() // the engine loads it if it must
	a.secondsAtBegin = n.requestSeconds
	a.nodeRequests, a.modelRequests, a.onlyOwn = n.requests(), p.busy+n.foreign, n.foreign == 0
	if a.trial {
		p.trialDue = false
		for _, other := range n.running {
			if other.stats == p && now.Sub(other.sentAt) <= reorderTime {
				other.hasSlot, other.racesTrials = false, a.modelRequests
			}
		}
	}
	if len(r.Prefix) > 0 {
		p.rememberPrompt(r.Prefix)
	}
}

// returnSlot records that the engine no longer works on the request.
func (a *attempt) returnSlot(now time.Time) {
	n, p := a.engine, a.stats
	p.usedAt = now
	if a.r.Loads {
		return
	}
	n.addRequestSeconds(now)
	n.running = slices.DeleteFunc(n.running, func(o *attempt) bool { return o == a })
	if p.busy--; p.busy == 0 {
		p.stopTimers()
	}
	n.freedAt = now
	for _, o := range slices.Backward(n.running) {
		if a.refused || !o.firstEndAt.IsZero() {
			break
		}
		o.firstEndAt = now
	}
}

// startAttempt starts an attempt and returns its lease. foreign says that another gateway sent the request to this node.
func (s *Scheduler) startAttempt(round *round, o *offer, r *cluster.Claim, foreign bool) *cluster.Lease {
	lease := &cluster.Lease{Target: o.Target}
	a := &attempt{r: r, engine: o.state, stats: o.stats, foreign: foreign, trial: o.trial && !o.free,
		expectedPrefill: o.idlePrefill, cold: !o.warm, expected: o.speed, hasSlot: o.busy < o.limit}
	a.onCPU, a.network, a.promptTokens = o.onCPU, o.network, float64(o.promptTokens)
	a.freshBytes = max(r.PromptBytes-o.cachedBytes, 0) + r.ImageBytes
	a.loading = a.cold || !o.stats.loadingSince.IsZero()
	a.synthetic = o.synthetic
	lease.Try = a.trial
	if o.busy+1 < o.limit || a.hasSlot && round.now.Sub(o.state.freedAt) > heartbeatLag {
		o.stats.sparedAt = round.now
	}
	if !a.synthetic {
		o.pauseJobs(r)
	}
	a.start(round.now)
	s.settle(round, a, o)
	if !a.synthetic {
		s.model(r.Key()).noteDemand(round.now)
		if p := a.engine.speedProbe; p != nil {
			p.giveWay(a)
		}
	}
	if a.cold {
		a.assumeLoad(round.now, o)
	}
	if a.trial {
		s.planGrowth(round, o)
	}
	lease.Crowded = func(retryAfter time.Duration) int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return a.engineWasFull(retryAfter, time.Now())
	}
	lease.Began = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		now := time.Now()
		s.firstToken(a, now)
		a.endLoad(now, viewLag)
		s.dispatch(now)
	}
	lease.Slow = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if now := time.Now(); !a.done && !a.slotReturned {
			a.slotReturned = true
			a.returnSlot(now)
			s.dispatch(now)
		}
	}
	lease.Done = func(o cluster.Outcome) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.finishAttempt(a, o)
	}
	return lease
}

// finishAttempt learns from the outcome, returns the slot and gives it to the next request.
func (s *Scheduler) finishAttempt(a *attempt, o cluster.Outcome) {
	if a.done {
		return
	}
	a.done = true
	now := time.Now()
	o = plausible(o, a.r, now.Sub(a.sentAt))
	if o.Result == cluster.Full {
		a.nodeWasFull(o.Slots)
		prolong(&a.stats.yieldUntil, o.RetryAfter, now)
	}
	if a.refused { // that is nobody's failure, and the request keeps its place in the queue
		o, a.r.Returns = cluster.Outcome{}, true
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
		// Without a first token, the engine has refused the request. The pace of a slow client, or of a replay, is no speed.
		worked := o.First > 0 && !a.r.Piece && !a.slotReturned
		if worked && !a.foreign && a.r.Purpose != cluster.ForTakeover && !a.r.WasPaused() {
			s.learn(a, o, now)
		}
		if worked && !a.r.Loads {
			a.stats.servedAt = now
			s.learnSlots(a, o, now)
		}
		a.endLoad(now, viewLag)
	case cluster.Abandoned, cluster.Overloaded:
		a.learnFromAbandoned(o, now)
		if a.beganAt.IsZero() && !a.loading {
			a.stopTrials(0, now)
		}
	}
}
