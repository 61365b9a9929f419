package schedule

import (
	"cmp"
	"slices"
	"time"
)

// yieldsFor is the number of responses after which a fork lets no other one pass.
const yieldsFor = 32

// noteShared records which beginning a new conversation has in common with others: their head, or all before a fork.
func (all *conversations) noteShared(c *conversation, p chain, now time.Time) {
	closest := 0
	for _, other := range all.byID {
		i, found := p.index[other.stem]
		if found && other.turns > 1 {
			c.forks = true
			if i >= closest && other.isBusy(now) {
				other.family = cmp.Or(other.family, other.id)
				c.family, closest = other.family, i
			}
		} else {
			i, found = p.index[other.head]
		}
		if found && other != c {
			c.shared, other.shared = max(c.shared, p.pieces[i].Bytes), max(other.shared, p.pieces[i].Bytes)
		}
	}
}

// letsForkPass reports whether a fork should go on waiting for an engine that has dropped its prompt, because the engine still has the
// prompt of another waiting fork. If more forks take turns than the cache keeps, each pushes out the prompt of the next one. Only forks of
// one conversation pass each other, so no other caller waits longer.
func (s *Scheduler) letsForkPass(c *conversation, o *offer, now time.Time) bool {
	if c.family == 0 || o.lostBytes == 0 || now.Sub(c.changedAt).Seconds() > yieldsFor*o.write {
		return false
	}
	h := o.stats.home
	return slices.ContainsFunc(s.queue.waiters, func(w *waiter) bool {
		other := s.conversations.byID[w.r.Conversation]
		isSibling := other != nil && other != c && other.family == c.family && other.turns > 1
		return isSibling && other.home == h && float64(h.bytesSince(other.id)) <= h.size(now)
	})
}
