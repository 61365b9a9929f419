package schedule

import (
	"cmp"
	"slices"
	"time"
)

// A fork is a conversation whose first prompt branches off from the prompt of another conversation.
// Forks that run at the same time form a family.

// yieldsFor bounds how long a fork lets other forks pass, as a multiple of the time to generate its response.
const yieldsFor = 32

// noteShared records the prefix that a new conversation shares with others. That is their head, which is usually a system prompt, or
// everything before the point where it forks from them. A fork joins the family of the busy conversation with which it shares most.
func (all *conversations) noteShared(c *conversation, prompt chain, now time.Time) {
	latestFork := 0
	for _, other := range all.byID {
		i, found := prompt.index[other.stem]
		forksFromOther := found && other.turns > 1
		if forksFromOther {
			c.forks = true
			if i >= latestFork && other.isBusy(now) {
				other.family = cmp.Or(other.family, other.id)
				c.family = other.family
				latestFork = i
			}
		} else {
			i, found = prompt.index[other.head]
		}

		if found && other != c {
			c.shared = max(c.shared, prompt.pieces[i].Bytes)
			other.shared = max(other.shared, prompt.pieces[i].Bytes)
		}
	}
}

// letsForkPass reports whether a fork should go on waiting for an engine that has dropped its prompt, because the engine still has
// the prompt of another waiting fork. If more forks take turns than the KV cache holds, each evicts the prompt of the next one.
// Only forks of one conversation pass each other, so no other caller waits longer.
func (s *Scheduler) letsForkPass(c *conversation, b *bid, now time.Time) bool {
	if c.family == 0 || b.lostBytes == 0 {
		return false
	}
	hasWaitedEnough := now.Sub(c.changedAt).Seconds() > yieldsFor*b.generation
	if hasWaitedEnough {
		return false
	}

	h := b.stats.home
	isCachedSibling := func(w *waiter) bool {
		other := s.conversations.byID[w.r.Conversation]
		if other == nil || other == c {
			return false
		}
		isSibling := other.family == c.family && other.turns > 1
		return isSibling && other.home == h && float64(h.bytesSince(other.id)) <= h.size(now)
	}
	return slices.ContainsFunc(s.queue.waiters, isCachedSibling)
}
