package schedule

import (
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A turn of a conversation does not go where its own response would come first. That engine may have to read the whole prompt, keep
// others waiting meanwhile, and push their prompts out of its cache. So an offer also counts what the conversation costs all of
// the engine's conversations in their next turns.

const (
	// horizon is the number of turns for which a conversation is expected to go on.
	horizon = 8
	// ahead is the number of turns by which prompts will have grown, on average, within the horizon.
	ahead = horizon / 2
	// patience is the number of responses that a reading may take until its time counts double. A long wait is worse than several short ones.
	patience = 12
	// blur is the share by which the size of a cache may differ from the learned one.
	blur = 0.15
	// leastPresence is the presence below which a conversation does not count.
	leastPresence = 0.02
	// swampedAbove is the length of the queue above which no cache keeps a prompt until its next turn.
	swampedAbove = 64
)

// home is a model in an engine, as the place of conversations.
type home struct {
	place     uint32
	residents []*conversation
	keeping

	stats *modelStats // nil if the home is only known from notes
	name  string      // of the engine; "" until this gateway sends a turn there
}

// placeOf returns the number by which gateways name a home to each other.
func placeOf(id cluster.EngineID, model string) uint32 {
	return wireOrder.Uint32([]byte(nameDigest(string(id.Node)+"\n"+id.Name, model)))
}

func (all *conversations) homeAt(place uint32) *home {
	h := all.homes[place]
	if h == nil {
		h = &home{place: place}
		all.homes[place] = h
	}
	return h
}

// tenant is a conversation in the estimate for one engine.
type tenant struct {
	*conversation
	weight float64 // see presence
	work   float64 // seconds that the engine needs for one turn
	inside float64 // the share of the time for which a turn waits or runs
}

// pace is how fast an otherwise idle engine serves turns.
type pace struct {
	read     float64 // seconds for a byte of a prompt
	response float64 // seconds to write a mean answer
	slots    int
	keeps    float64 // bytes; 0 means unknown
}

// stay is the part of an offer that only turns of conversations have.
type stay struct {
	isHome    bool
	settles   bool    // chosen as a home, so the node must not refuse the request for want of a slot
	lostBytes int     // of the prompt, which the engine has read, but probably dropped
	overfull  bool    // the engine cannot keep the prompts of all of them and this one
	later     float64 // seconds that this stay adds to the next turns of all of them, this one included
}

// cost is the time that an offer costs everybody.
func (o *offer) cost() float64 { return o.total() + o.later }

// estimateStay adds to an offer what it costs if the conversation lives there.
func (s *Scheduler) estimateStay(round *round, o *offer, c *conversation, at pace) {
	all, h := &s.conversations, o.stats.home
	o.isHome = c.home == h
	if !s.needsHome(c, round.now) {
		return
	}
	at.keeps = h.size(round.now)
	tenants, company := make([]tenant, 0, 16), 0.0
	for _, other := range h.residents {
		leftBehind := other.turns == 1 && other.caller == c.caller && !other.isBusy(round.now)
		if weight := all.presence(other, round.now); other.id != c.id && !leftBehind && weight > leastPresence {
			tenants = append(tenants, tenant{conversation: other, weight: weight})
			company += weight
		}
	}
	without, _ := at.turnTimes(tenants)
	tenants = append(tenants, tenant{conversation: c, weight: 1})
	with, misses := at.turnTimes(tenants)

	turns := horizon * min(1, longPause/max(c.pause, 1))
	o.overfull = misses > 0.5
	delay := o.idlePrefill * company // the others wait while the engine reads
	if c.turns > 1 {
		delay += o.idlePrefill * o.idlePrefill / (patience * max(at.response, 1e-3))
	}
	o.later = turns*(with-without) + delay
}

// turnTimes returns the sum of the seconds that one turn of each tenant takes, with the waits for each other. misses is the share of
// turns that find their prompt gone from the cache. The method is mean value analysis (Schweitzer, 1979).
func (at pace) turnTimes(tenants []tenant) (sum, misses float64) {
	bytes := 0.0
	for _, t := range tenants {
		bytes += t.weight * (float64(t.bytes) + ahead*t.growth)
	}
	if at.keeps > 0 {
		misses = min(1, max(0, (bytes/at.keeps-1+blur)/(2*blur)))
	}
	for i := range tenants {
		t := &tenants[i]
		t.work = at.response + at.read*(t.growth+misses*float64(max(t.bytes-t.shared, 0)))
		t.inside = t.work / (t.work + t.pause)
	}
	for range 3 {
		var work, count float64
		for _, t := range tenants {
			work, count = work+t.weight*t.inside*t.work, count+t.weight*t.inside
		}
		sum = 0
		for i := range tenants {
			t := &tenants[i]
			own := t.weight * t.inside
			together := min(1+count-own, float64(at.slots))
			took := (t.work + work - own*t.work) / math.Sqrt(together) // see guessContention
			t.inside = took / (took + t.pause)
			sum += t.weight * took
		}
	}
	return sum, misses
}

// chooseHome returns the offer that a turn of a conversation should take now, or nil if it should wait. decided is false if the turn
// should go as a single request does.
func (s *Scheduler) chooseHome(round *round, r *cluster.Claim, offers []offer) (taken *offer, decided bool) {
	c := s.conversationOf(round, r)
	if !r.Waits() || !s.needsHome(c, round.now) {
		return nil, false
	}
	best := s.invest(round, r, offers, cheapest(offers, round.now))
	if best.free && s.letsForkPass(c, best, round.now) {
		return nil, true
	}
	if best.free || best.trial || best.mayQueue(round) {
		best.settles = true
		return best, true
	}
	round.holdSlot(best.stats)
	return nil, true
}

// needsHome reports whether a request's next turns count in its placement. c is nil for a single request.
func (s *Scheduler) needsHome(c *conversation, now time.Time) bool {
	return c != nil && len(s.queue.waiters) <= swampedAbove && s.conversations.goesOn(c, now)
}

// mayQueue reports whether a turn should wait inside an engine that other gateways use too. Each gateway may have one such turn there.
// Otherwise the gateway that hears of a free slot first would always get it.
func (o *offer) mayQueue(round *round) bool {
	shared := o.state.foreign > 0
	for _, a := range o.state.running {
		if !a.foreign && a.beganAt.IsZero() {
			return false
		}
		shared = shared || a.foreign
	}
	return shared && o.warm && !o.crowded && !o.yields && round.heldSlots[o.stats] == 0
}

// cheapest returns the offer that costs everybody least. A conversation that can stay at home does not move to an engine on trial.
func cheapest(offers []offer, now time.Time) (best *offer) {
	home := quickest(offers, func(o *offer) bool { return o.isHome })
	for i := range offers {
		o := &offers[i]
		if home != nil && !o.isHome && (o.isOnTrial(now) || o.isNeedlessMove(home)) {
			continue
		}
		if best == nil || o.cost() < best.cost() {
			best = o
		}
	}
	return best
}

// isNeedlessMove reports whether an offer would fetch a file for a small gain, although the home could answer at once. A file makes a
// move seem nearly free, and the measured speeds of equal machines always differ a little.
func (o *offer) isNeedlessMove(home *offer) bool {
	const leastGain = 0.25
	return o.restores != nil && home.free && home.warm && o.cost() > (1-leastGain)*home.cost()
}

// isOnTrial reports whether an engine is busy, and no gateway knows yet how fast it reads. It may need minutes for a prompt.
func (o *offer) isOnTrial(now time.Time) bool {
	return o.busy > 0 && o.stats.measured(now).prefill == 0
}

// conversationOf returns the request's conversation, or nil.
func (s *Scheduler) conversationOf(round *round, r *cluster.Claim) *conversation {
	if r.Conversation == 0 {
		return round.supposed
	}
	return s.conversations.byID[r.Conversation]
}

// settle makes the engine of an attempt the home of its conversation.
func (s *Scheduler) settle(round *round, a *attempt, o *offer) {
	c := s.conversations.byID[a.r.Conversation]
	if c == nil {
		return
	}
	h := o.stats.home
	a.turn = turn{conversation: c, number: c.turns, slots: o.limit, cachedBytes: o.cachedBytes, lostBytes: o.lostBytes}
	c.requests++
	if a.r.Purpose == cluster.ForHedge { // the first attempt may still win
		return
	}
	if c.turns == 1 {
		for i := range round.able { // such as the prompt from which this one forks
			c.shared = max(c.shared, round.able[i].cachedBytes)
		}
	}
	c.why, h.name = whyHome(round, c, o), o.Name()
	c.cached = o.cachedBytes
	c.moveTo(h)
	s.conversations.noteChange(c, round.now)
}
