package schedule

import (
	"slices"
	"time"
)

// Some clients send many variants of a prompt at once, and do so again every few turns. All engines share the work then, and each must
// first read what the conversation has added since its last turn there. So the single turns of such a conversation take the engines in turn.

const (
	// leastForks is the number of forks from which a conversation is expected to fork again. One or two may only ask for a title or a summary.
	leastForks = 3
	// forksAgainWithin is how long that is expected, for at most horizon turns.
	forksAgainWithin = 10 * time.Minute
	// aboutEqual is how many times as long an engine may need for an answer, and still take its turn.
	aboutEqual = 1.25
	// yieldsFor is the number of answers after which a fork lets no other one pass.
	yieldsFor = 32
)

// family is common to a conversation and the forks that were asked for while it was busy. Any of them may be the one that goes on.
type family struct {
	forks    int
	forkedAt time.Time
	turns    int  // since forkedAt
	heard    bool // from another gateway. Passing it on would keep it alive for ever.
}

func (c *conversation) forkFrom(parent *conversation, now time.Time) {
	if parent.family == nil || now.Sub(parent.family.forkedAt) > forksAgainWithin {
		parent.family = new(family)
	}
	c.family = parent.family
	c.family.forks++
	c.family.forkedAt, c.family.turns, c.family.heard = now, 0, false
}

// fansOut reports whether a conversation will probably soon need several engines at once.
func (c *conversation) fansOut(now time.Time) bool {
	f := c.family
	return f != nil && f.forks >= leastForks && f.turns <= horizon && now.Sub(f.forkedAt) <= forksAgainWithin
}

// furthestBehind returns the idle engine that lacks most of a conversation. It leaves out engines that write slower than the best one, that
// lack more than half, or that are the home of others. It does not compare how fast they read.
func furthestBehind(offers []offer, best *offer, c *conversation) *offer {
	taken := best
	for i := range offers {
		o := &offers[i]
		idle := o.free && o.busy == 0 && o.company < 0.5
		suits := o.write < aboutEqual*best.write && o.cachedBytes >= c.bytes/2
		if idle && suits && o.cachedBytes < taken.cachedBytes {
			taken = o
		}
	}
	return taken
}

// letsForkPass reports whether a fork should go on waiting for an engine that has dropped its prompt, because the engine still has the
// prompt of another waiting fork. If more forks take turns than the cache keeps, each pushes out the prompt of the next one. Only forks of
// one conversation pass each other, so no other caller waits longer.
func (s *Scheduler) letsForkPass(c *conversation, o *offer, now time.Time) bool {
	if c.family == nil || o.lostBytes == 0 || now.Sub(c.changedAt).Seconds() > yieldsFor*o.write {
		return false
	}
	h := o.pair.home
	return slices.ContainsFunc(s.queue.waiters, func(w *waiter) bool {
		other := s.conversations.byID[w.r.Conversation]
		isSibling := other != nil && other != c && other.family == c.family && other.turns > 1
		return isSibling && other.home == h && float64(h.bytesSince(other.id)) <= h.size(now)
	})
}
