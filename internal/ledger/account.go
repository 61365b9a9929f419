package ledger

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A holder is an API key, a user or a client address. Each node keeps an account for each holder, with what the holder has used through
// this node, and what the other nodes have reported in their messages. It does so also for a holder without limits, because a quota
// that is set later counts the whole day.

// Counts says how much a holder of limits has used through one node.
type Counts struct {
	Day      int64 `json:"day"`      // days since 1970, in UTC
	Requests int64 `json:"requests"` // on that day
	Tokens   int64 `json:"tokens"`   // on that day
	Running  int64 `json:"running"`  // prompts that are running now
	// NewRequests and NewTokens count since the node's last message.
	NewRequests int64 `json:"new_requests"`
	NewTokens   int64 `json:"new_tokens"`
	// Levels has the levels of the node's buckets.
	Levels map[cluster.Limited]float64 `json:"levels,omitempty"`
	// Open has the running responses that a client could resume through another node, by id.
	Open map[string]Stage `json:"open,omitempty"`
	// TakenOver has the ids of the responses that the node has lately taken over from lost nodes.
	TakenOver []string `json:"taken_over,omitempty"`
}

// account is the use of one holder of limits.
type account struct {
	own     Counts
	others  map[cluster.NodeID]message
	buckets map[cluster.Limited]*bucket
	waiting int       // number of prompts in Begin that wait
	usedAt  time.Time // last use through this node
	changed bool      // since the last message to the other nodes
	sentAt  time.Time // when that message was sent

	leftDays map[cluster.NodeID]Counts // of the day that each node has last left

	open      map[string]Stage     // see Counts.Open
	handovers map[string]*handover // by the response's id
}

// message is the last message from another node.
type message struct {
	Counts
	at time.Time
}

// bucket is a token bucket for a limit per minute. Its level rises all the time, and each use lowers it, also below zero.
type bucket struct {
	level, size float64
	rate        float64 // rise in a second
	at          time.Time
}

const (
	// maxWait is how long a prompt may wait for a bucket. A prompt that would wait longer is refused at once.
	maxWait = 15 * time.Second
	// resendRunningEvery is how often nodes repeat the number of running prompts. After three times as long without a message, these
	// prompts count as ended.
	resendRunningEvery = 5 * time.Second
	resendTotalsEvery  = time.Minute // how often nodes repeat today's use, in case a message was lost
	// Once there are maxAccounts accounts, those that were not used for accountIdleAfter are dropped.
	maxAccounts      = 100_000
	accountIdleAfter = 2 * time.Minute
	// minRequestBurst is the smallest size of a bucket for requests, unless the limit itself is smaller.
	minRequestBurst = 5
	// convergenceRate is the fraction of the difference by which each message moves a bucket's level towards the sender's.
	convergenceRate = 0.2
)

// newBucket returns a full bucket. Each node has one for the same limit, so a bucket for requests is small: together the nodes admit at
// most a few seconds' worth at once. A bucket for tokens is larger, because one prompt can use many.
func newBucket(l cluster.Limit, now time.Time) *bucket {
	count := float64(l.Count)
	perSecond := count / time.Minute.Seconds()
	b := &bucket{rate: perSecond, size: min(count, max(minRequestBurst, perSecond)), at: now}
	if l.Of == cluster.LimitedTokens {
		b.size = count / 4
	}
	b.level = b.size
	return b
}

func (b *bucket) fill(now time.Time) {
	b.level = min(b.size, b.level+b.rate*now.Sub(b.at).Seconds())
	b.at = now
}

// account returns the account of a holder. It creates the account if necessary, and resets its daily counts on a new day.
// The caller holds l.mu.
func (l *Ledger) account(name string, now time.Time) *account {
	a := l.accounts[name]
	if a == nil {
		if len(l.accounts) >= maxAccounts {
			isIdle := func(_ string, a *account) bool { return a.own.Running == 0 && now.Sub(a.usedAt) > accountIdleAfter }
			maps.DeleteFunc(l.accounts, isIdle)
		}
		a = &account{
			others:    map[cluster.NodeID]message{},
			buckets:   map[cluster.Limited]*bucket{},
			leftDays:  map[cluster.NodeID]Counts{},
			open:      map[string]Stage{},
			handovers: map[string]*handover{},
		}
		l.accounts[name] = a
	}

	// Every change of an account begins with this call.
	if l.isShared(name) {
		l.unsaved.Store(true)
	}

	a.turnTo(dayOf(now))
	return a
}

// running returns the number of the holder's running prompts over all nodes.
func (a *account) running(now time.Time) int64 {
	total := a.own.Running
	for _, other := range a.others {
		if now.Sub(other.at) < 3*resendRunningEvery {
			total += other.Running
		}
	}
	return total
}

// quota returns what is left of a limit, and how long a new prompt must wait behind the given number of waiting prompts.
func (a *account) quota(limit cluster.Limit, ahead int, now time.Time) (q cluster.Quota, wait time.Duration) {
	q.Limit = limit

	switch {
	case limit.Of == cluster.LimitedStreams:
		q.Remaining = limit.Count - a.running(now)
		q.Reset = time.Second

	case limit.Per == cluster.PerDay:
		midnight := now.Truncate(cluster.PerDay).Add(cluster.PerDay)
		q.Remaining = limit.Count - a.usedToday(limit.Of, now)
		q.Reset = midnight.Sub(now)

	default:
		b := a.bucketFor(limit, now)
		if missing := 1 + float64(ahead) - b.level; missing > 0 {
			wait = time.Duration(missing / b.rate * float64(time.Second))
			// Rounding could make it 0, which would mean no wait.
			wait = max(wait, time.Millisecond)
		}
		q.Remaining = int64(max(0, b.level))

		// Without a wait, Remaining grows when the level reaches the next whole number. That stays true once this prompt is counted.
		untilNext := (math.Floor(b.level) + 1 - b.level) / b.rate
		q.Reset = cmp.Or(wait, max(time.Duration(untilNext*float64(time.Second)), time.Millisecond))

		// The limit does not count as used up if a short wait makes room for the prompt.
		if wait > 0 && wait <= maxWait {
			q.Remaining = 1
		}
	}
	return q, wait
}

// bucketFor returns the bucket of a limit per minute, with its present level. A limit that is new or was changed gets a full bucket.
func (a *account) bucketFor(limit cluster.Limit, now time.Time) *bucket {
	b := a.buckets[limit.Of]
	if b == nil || b.rate != newBucket(limit, now).rate {
		b = newBucket(limit, now)
		a.buckets[limit.Of] = b
	}
	b.fill(now)
	return b
}

// dropBuckets drops the buckets of the limits that were removed, so that the use without them does not pile up as a debt.
func (a *account) dropBuckets(limits []cluster.Limit) {
	for kind := range a.buckets {
		if !slices.ContainsFunc(limits, func(l cluster.Limit) bool { return l.Of == kind && l.Per == time.Minute }) {
			delete(a.buckets, kind)
		}
	}
}

// admit admits a prompt, and returns what is left of the limit that is nearest to being used up. It returns an error if a limit is used
// up. If wait is above 0, the prompt is not admitted yet: call it again after this time, with the deadline of its wait.
// The first call has a zero deadline.
func (l *Ledger) admit(holders []holder, deadline, now time.Time) (nearest cluster.Quota, wait time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// All limits are checked before anything is counted, so that a refused prompt uses nothing up.
	hasWaited := !deadline.IsZero()
	for _, h := range holders {
		a := l.account(h.account, now)
		a.dropBuckets(h.limits)
		ahead := a.waiting
		if hasWaited {
			ahead = 0
		}

		for _, limit := range h.limits {
			// Requests at other nodes may have used the limit up while the prompt waited.
			q, limitWait := a.quota(limit, ahead, now)
			if hasWaited && limitWait > 0 && now.Add(limitWait).After(deadline) {
				q.Remaining = 0
			}
			if q.Remaining < 1 {
				return q, 0, &cluster.LimitError{Quota: q, Who: h.who}
			}
			wait = max(wait, limitWait)

			q.Remaining--
			smallerShareLeft := q.Remaining*nearest.Limit.Count < nearest.Remaining*limit.Count
			if nearest.Limit.Of == "" || smallerShareLeft {
				nearest = q
			}
		}
	}

	for _, h := range holders {
		a := l.account(h.account, now)
		a.usedAt = now
		if wait > 0 {
			if !hasWaited {
				a.waiting++
			}
			continue
		}

		a.own.Requests++
		a.own.NewRequests++
		a.own.Running++
		a.changed = true
		if b := a.buckets[cluster.LimitedRequests]; b != nil {
			b.level--
		}
	}
	return nearest, wait, nil
}

// stopWaiting removes a prompt from the waiting ones, which admit has counted.
func (l *Ledger) stopWaiting(holders []holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range holders {
		l.account(h.account, time.Now()).waiting--
	}
}

// settle counts the end of a prompt, and its tokens.
func (l *Ledger) settle(holders []holder, tokens int64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, h := range holders {
		a := l.account(h.account, now)
		a.own.Running = max(0, a.own.Running-1)
		a.own.Tokens += tokens
		a.own.NewTokens += tokens
		a.usedAt = now
		a.changed = true
		if b := a.buckets[cluster.LimitedTokens]; b != nil {
			b.level -= float64(tokens)
		}
	}
}

// changes returns the counts to send to the other nodes now.
func (l *Ledger) changes(now time.Time) map[string]Counts {
	l.mu.Lock()
	defer l.mu.Unlock()

	all := map[string]Counts{}
	for name, a := range l.accounts {
		a.turnTo(dayOf(now))
		if !l.isShared(name) {
			a.own.NewRequests = 0
			a.own.NewTokens = 0
			continue
		}

		sinceSent := now.Sub(a.sentAt)
		runningIsDue := a.own.Running > 0 && sinceSent >= resendRunningEvery
		totalsAreDue := a.own.Requests > 0 && sinceSent >= resendTotalsEvery
		if !a.changed && !runningIsDue && !totalsAreDue {
			continue
		}

		counts := a.withResponses(a.own)
		counts.Levels = map[cluster.Limited]float64{}
		for kind, b := range a.buckets {
			b.fill(now)
			counts.Levels[kind] = b.level
		}
		all[name] = counts

		a.changed = false
		a.sentAt = now
		a.own.NewRequests = 0
		a.own.NewTokens = 0
	}
	return all
}

// totals returns today's counts of all holders, for a node that has missed messages.
func (l *Ledger) totals(now time.Time) map[string]Counts {
	l.mu.Lock()
	defer l.mu.Unlock()

	all := map[string]Counts{}
	for name, a := range l.accounts {
		a.turnTo(dayOf(now))
		if own := a.own; l.isShared(name) && own.Requests+own.Tokens+own.Running > 0 {
			all[name] = a.withResponses(Counts{Day: own.Day, Requests: own.Requests, Tokens: own.Tokens, Running: own.Running})
		}
	}
	return all
}

// Receive adds the counts that another node has sent.
func (l *Ledger) Receive(from cluster.NodeID, counts map[string]Counts) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()

	for name, c := range counts {
		if l.accounts[name] == nil && len(l.accounts) >= maxAccounts {
			continue
		}

		a := l.account(name, now)
		a.syncBucket(cluster.LimitedRequests, c.Levels, c.NewRequests, a.own.NewRequests, now)
		a.syncBucket(cluster.LimitedTokens, c.Levels, c.NewTokens, a.own.NewTokens, now)
		for _, id := range c.TakenOver {
			a.forget(id)
		}

		// The map is copied, because forget deletes from it.
		c.Open = maps.Clone(c.Open)
		a.leaveDay(from, a.others[from].Counts, c.Day)
		a.others[from] = message{c, now}
	}
}

// syncBucket applies another node's message to one bucket. usedThere and usedHere are what was used through that node and through this
// one since their last messages.
func (a *account) syncBucket(kind cluster.Limited, theirLevels map[cluster.Limited]float64, usedThere, usedHere int64, now time.Time) {
	// A node without the bucket has admitted its prompts without that limit.
	b := a.buckets[kind]
	level, isLimitedThere := theirLevels[kind]
	if b == nil || !isLimitedThere {
		return
	}
	b.fill(now)
	b.level -= float64(usedThere)

	// Move the level towards the other node's. Otherwise the levels drift apart, and the node with the lowest level admits nothing.
	// The other node does not know yet what was used here.
	b.level += (level - float64(usedHere) - b.level) * convergenceRate
}
