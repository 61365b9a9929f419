package schedule

import (
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file implements session affinity. A conversation's home is the engine that holds its KV cache.
//
// A turn does not simply go where its own response would be complete first. That engine may have to process the whole prompt,
// keep others waiting meanwhile, and evict their prompts from its cache. So a bid also counts what the conversation costs all
// of the engine's conversations in their next turns.

const (
	// horizon is the greatest number of turns for which a conversation is expected to go on.
	horizon = 8
	// growthTurns is the number of turns by which prompts will have grown, on average, within the horizon.
	growthTurns = horizon / 2
	// longPrefill is the length of a prefill, as a multiple of a response's time, at which it counts double. One long wait is worse
	// than several short ones.
	longPrefill = 12
	// cacheTolerance is the share by which the size of a cache may differ from the learned one.
	cacheTolerance = 0.15
	// leastPresence is the weight below which an idle conversation is ignored.
	leastPresence = 0.02
	// swampedAbove is the length of the queue above which no cache keeps a prompt until its next turn.
	swampedAbove = 64
)

// home is one model on one engine, as the target of session affinity.
type home struct {
	id        uint32
	residents []*conversation // those that have affinity to it
	kvCache

	stats *modelStats // nil if the home is only known from other gateways
	name  string      // of the engine; "" until this gateway sends a turn there
}

// homeIDOf returns the id by which gateways name a home to each other.
func homeIDOf(id cluster.EngineID, model string) uint32 {
	return wireOrder.Uint32([]byte(nameDigest(string(id.Node)+"\n"+id.Name, model)))
}

// homeByID returns the home with an id, and creates it if it is new.
func (all *conversations) homeByID(id uint32) *home {
	h := all.homes[id]
	if h == nil {
		h = &home{id: id}
		all.homes[id] = h
	}
	return h
}

// tenant is a conversation, as it counts in the estimate for one engine.
type tenant struct {
	*conversation
	weight float64 // how much it counts, from 0 to 1; see presence
	work   float64 // seconds that the engine needs for one turn
	inside float64 // the share of the time for which a turn waits or runs
}

// pace is how fast an otherwise idle engine serves turns.
type pace struct {
	prefill    float64 // seconds to process a byte of a prompt
	response   float64 // seconds to generate an average response
	slots      int
	contention float64 // see engineState.slowdown
	cacheSize  float64 // the size of the KV cache, in bytes of prompts; 0 means unknown
}

// affinity is the part of a bid that only turns of conversations have.
type affinity struct {
	isHome      bool    // the conversation has affinity to this engine
	becomesHome bool    // it is chosen as the home, so the node must not refuse the request for lack of a slot
	lostBytes   int     // the part of the prompt that the engine has processed, but probably dropped
	overfull    bool    // the KV cache cannot hold the prompts of the engine's conversations and this one
	futureCost  float64 // seconds that this conversation adds to the next turns of all conversations there, its own included
}

// cost is the time that a bid costs this request and the next turns of all conversations.
func (b *bid) cost() float64 { return b.total() + b.futureCost }

// estimateAffinity adds to a bid what the next turns will cost if its engine is the conversation's home.
func (s *Scheduler) estimateAffinity(round *round, b *bid, c *conversation, at pace) {
	const (
		overfullAbove = 0.5  // share of turns that miss the cache
		leastResponse = 1e-3 // seconds; avoids a division by zero
	)

	h := b.stats.home
	b.isHome = c.home == h
	if !s.needsHome(c, round.now) {
		return
	}

	at.cacheSize = h.size(round.now)
	at.contention = b.state.contention
	tenants := make([]tenant, 0, 16)
	othersWeight := 0.0
	for _, other := range h.residents {
		// The same caller has moved on from that prompt after a single turn.
		leftBehind := other.turns == 1 && other.caller == c.caller && !other.isBusy(round.now)
		if other.id == c.id || leftBehind {
			continue
		}
		weight := s.conversations.presence(other, round.now)
		if weight > leastPresence {
			tenants = append(tenants, tenant{conversation: other, weight: weight})
			othersWeight += weight
		}
	}

	// The conversation costs the difference between the engine's turn times with it and without it.
	without, _ := at.turnTimes(tenants)
	tenants = append(tenants, tenant{conversation: c, weight: 1})
	with, misses := at.turnTimes(tenants)

	b.overfull = misses > overfullAbove

	// The other conversations wait during this turn's prefill, and a long prefill within a conversation counts extra.
	delay := b.idlePrefill * othersWeight
	if c.turns > 1 {
		delay += b.idlePrefill * b.idlePrefill / (longPrefill * max(at.response, leastResponse))
	}

	// Many conversations are short, so one is expected to go on for only twice the turns that it has had.
	turns := float64(min(2*c.turns, horizon)) * c.activity()
	b.futureCost = turns*(with-without) + delay
}

// turnTimes returns the sum of the seconds that one turn of each tenant takes, including their waits for each other. misses is the
// share of turns that find their prompt gone from the cache. The method is mean value analysis (Schweitzer, 1979).
func (at pace) turnTimes(tenants []tenant) (sum, misses float64) {
	const iterations = 3

	promptBytes := 0.0
	for _, t := range tenants {
		promptBytes += t.weight * (float64(t.bytes) + growthTurns*t.growth)
	}

	// The share of misses rises linearly from 0 to 1 while the prompts grow through the tolerance around the cache's size.
	if at.cacheSize > 0 {
		misses = min(1, max(0, (promptBytes/at.cacheSize-1+cacheTolerance)/(2*cacheTolerance)))
	}

	// The first estimate is that each tenant has the engine to itself.
	for i := range tenants {
		t := &tenants[i]
		uncachedBytes := t.growth + misses*float64(max(t.bytes-t.shared, 0))
		t.work = at.response + at.prefill*uncachedBytes
		t.inside = t.work / (t.work + t.pause)
	}

	// Each iteration sums up what the engine holds on average, and lets each turn wait for the other tenants' part of that.
	for range iterations {
		var workInside, turnsInside float64
		for _, t := range tenants {
			workInside += t.weight * t.inside * t.work
			turnsInside += t.weight * t.inside
		}

		sum = 0
		for i := range tenants {
			t := &tenants[i]
			ownInside := t.weight * t.inside
			concurrent := min(1+turnsInside-ownInside, float64(at.slots))

			throughput := math.Pow(concurrent, 1-at.contention)
			took := (t.work + workInside - ownInside*t.work) / throughput
			t.inside = took / (took + t.pause)
			sum += t.weight * took
		}
	}
	return sum, misses
}

// chooseHome returns the bid that a turn of a conversation should take now, or nil if it should wait. decided is false if
// session affinity does not apply, and the turn should be routed like a single request.
func (s *Scheduler) chooseHome(round *round, r *cluster.Claim, bids []bid) (taken *bid, decided bool) {
	c := s.conversationOf(round, r)
	if !r.Waits() || !s.needsHome(c, round.now) {
		return nil, false
	}

	best := s.invest(round, r, bids, cheapest(bids, round.now))
	if best.free && s.letsForkPass(c, best, round.now) {
		return nil, true
	}
	if best.free || best.trial || best.mayQueue(round) {
		best.becomesHome = true
		return best, true
	}

	round.holdSlot(best.stats)
	return nil, true
}

// needsHome reports whether a request's next turns count in its routing. c is nil for a single request.
func (s *Scheduler) needsHome(c *conversation, now time.Time) bool {
	return c != nil && len(s.queue.waiters) <= swampedAbove && s.conversations.willContinue(c, now)
}

// mayQueue reports whether a turn should wait inside an engine that other gateways use too. Each gateway may have one such turn there.
// Otherwise the gateway that hears of a free slot first would always get it.
func (b *bid) mayQueue(round *round) bool {
	shared := b.state.foreign > 0
	for _, a := range b.state.running {
		ownIsWaiting := !a.foreign && a.beganAt.IsZero()
		if ownIsWaiting {
			return false
		}
		shared = shared || a.foreign
	}

	acceptsMore := b.warm && !b.crowded && !b.yields
	return shared && acceptsMore && round.heldSlots[b.stats] == 0
}

// cheapest returns the bid with the lowest cost. If the conversation's home has made a bid, the conversation moves neither
// to a busy engine of unknown speed, nor for a small gain that depends on a KV cache file.
func cheapest(bids []bid, now time.Time) (best *bid) {
	home := quickest(bids, func(b *bid) bool { return b.isHome })
	for i := range bids {
		b := &bids[i]
		leavesHome := home != nil && !b.isHome
		if leavesHome && (b.isBusyAndUnmeasured(now) || b.isNeedlessMove(home)) {
			continue
		}
		if best == nil || b.cost() < best.cost() {
			best = b
		}
	}
	return best
}

// isNeedlessMove reports whether a bid would restore a KV cache file for a small gain, although the home could respond at once.
// Such a file makes a move seem nearly free, and the measured speeds of equal machines always differ a little.
func (b *bid) isNeedlessMove(home *bid) bool {
	const leastGain = 0.25
	homeIsReady := home.free && home.warm
	return b.restores != nil && homeIsReady && b.cost() > (1-leastGain)*home.cost()
}

// isBusyAndUnmeasured reports whether an engine is busy, and no gateway knows its prefill speed yet. It may need minutes for a prompt.
func (b *bid) isBusyAndUnmeasured(now time.Time) bool {
	return b.busy > 0 && b.stats.measured(now).prefill == 0
}

// conversationOf returns the request's conversation, or nil.
func (s *Scheduler) conversationOf(round *round, r *cluster.Claim) *conversation {
	if r.Conversation == 0 {
		return round.explained
	}
	return s.conversations.byID[r.Conversation]
}

// assignHome makes the engine of an attempt the home of its conversation.
func (s *Scheduler) assignHome(round *round, a *attempt, b *bid) {
	c := s.conversations.byID[a.r.Conversation]
	if c == nil {
		return
	}

	h := b.stats.home
	a.turn = turn{conversation: c, number: c.turns, slots: b.limit, cachedBytes: b.cachedBytes, lostBytes: b.lostBytes}
	c.requests++

	// A hedge does not move the conversation, because the first attempt may still win.
	if a.r.Purpose == cluster.ForHedge {
		return
	}

	// Whatever an engine has cached of a first prompt is shared with others, such as the prompt from which this one forks.
	if c.turns == 1 {
		for i := range round.eligible {
			c.shared = max(c.shared, round.eligible[i].cachedBytes)
		}
	}

	c.why = whyHome(round, c, b)
	h.name = b.Name()
	c.cached = b.cachedBytes
	c.moveTo(h)
	s.conversations.queueNote(c, round.now)
}
