package ledger

import (
	"maps"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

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
	// Open has the running responses that a client could resume through another node, by id. Nodes before 0.5.0 send none.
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
	used    time.Time // last use through this node
	changed bool      // since the last message to the other nodes
	sent    time.Time // when that message was sent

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
	maxAccounts        = 100_000
	// convergenceRate is the fraction of the difference by which each message moves a bucket's level towards the sender's.
	convergenceRate = 0.2
)

func dayOf(at time.Time) int64 { return at.Unix() / int64(cluster.PerDay/time.Second) }

// newBucket returns a full bucket. Each node has one for the same limit, so a bucket for requests is small: together the nodes admit at
// most a few seconds' worth at once. A bucket for tokens is larger, because one prompt can use many.
func newBucket(l cluster.Limit, now time.Time) *bucket {
	count := float64(l.Count)
	b := &bucket{rate: count / time.Minute.Seconds(), size: min(count, max(5, count/60)), at: now}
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

// account returns the account of a holder. It creates the account if necessary.
func (l *Ledger) account(name string, now time.Time) *account {
	a := l.accounts[name]
	if a == nil {
		if len(l.accounts) >= maxAccounts {
			maps.DeleteFunc(l.accounts, func(_ string, a *account) bool { return a.own.Running == 0 && now.Sub(a.used) > 2*time.Minute })
		}
		a = &account{others: map[cluster.NodeID]message{}, buckets: map[cluster.Limited]*bucket{}}
		a.open, a.handovers = map[string]Stage{}, map[string]*handover{}
		l.accounts[name] = a
	}
	l.unsaved.Store(true) // every change begins here
	if today := dayOf(now); a.own.Day != today {
		a.own = Counts{Day: today, Running: a.own.Running, NewRequests: a.own.NewRequests, NewTokens: a.own.NewTokens}
	}
	return a
}

// sum returns the holder's use of today over all nodes.
func (a *account) sum(now time.Time) Counts {
	s := a.own
	for _, o := range a.others {
		if o.Day == s.Day {
			s.Requests += o.Requests
			s.Tokens += o.Tokens
		}
		if now.Sub(o.at) < 3*resendRunningEvery {
			s.Running += o.Running
		}
	}
	return s
}

// quota returns what is left of a limit, and how long a new prompt must wait behind the given number of waiting prompts.
func (a *account) quota(limit cluster.Limit, before int, now time.Time) (q cluster.Quota, wait time.Duration) {
	q.Limit = limit
	sum := a.sum(now)
	switch {
	case limit.Of == cluster.LimitedStreams:
		q.Remaining, q.Reset = limit.Count-sum.Running, time.Second
	case limit.Per == cluster.PerDay:
		used := sum.Requests
		if limit.Of == cluster.LimitedTokens {
			used = sum.Tokens
		}
		q.Remaining, q.Reset = limit.Count-used, now.Truncate(cluster.PerDay).Add(cluster.PerDay).Sub(now)
	default:
		b := a.buckets[limit.Of]
		if b == nil || b.rate != newBucket(limit, now).rate {
			b = newBucket(limit, now)
			a.buckets[limit.Of] = b
		}
		b.fill(now)
		if missing := 1 + float64(before) - b.level; missing > 0 {
			wait = time.Duration(missing / b.rate * float64(time.Second))
			wait = max(wait, time.Millisecond) // rounding could make it 0, which means no wait
		}
		q.Remaining, q.Reset = int64(max(0, b.level)), wait
		if wait > 0 && wait <= maxWait {
			q.Remaining = 1 // there will be one after the wait
		}
	}
	return q, wait
}

// take admits a prompt. It returns an error if a limit is used up. If wait is above 0, the prompt is not admitted yet: call take again
// after this time, with again set.
func (l *Ledger) take(held []holder, again bool, now time.Time) (nearest cluster.Quota, wait time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range held {
		a := l.account(h.account, now)
		before := a.waiting
		if again {
			before = 0
		}
		for _, limit := range h.limits {
			q, turn := a.quota(limit, before, now)
			if q.Remaining < 1 && (!again || turn == 0) {
				return q, 0, &cluster.LimitError{Quota: q, Who: h.who}
			}
			wait = max(wait, turn)
			q.Remaining--
			if nearest.Limit.Of == "" || q.Remaining*nearest.Limit.Count < nearest.Remaining*limit.Count {
				nearest = q
			}
		}
	}
	for _, h := range held {
		a := l.account(h.account, now)
		a.used = now
		if wait > 0 {
			if !again {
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

// stopWaiting removes a prompt from the waiting ones, which take has counted.
func (l *Ledger) stopWaiting(held []holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range held {
		l.account(h.account, time.Now()).waiting--
	}
}

// settle counts the end of a prompt, and its tokens.
func (l *Ledger) settle(held []holder, tokens int64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range held {
		a := l.account(h.account, now)
		a.own.Running = max(0, a.own.Running-1)
		a.own.Tokens += tokens
		a.own.NewTokens += tokens
		a.used, a.changed = now, true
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
		since := now.Sub(a.sent)
		if a.changed || (a.own.Running > 0 && since >= resendRunningEvery) || (a.own.Requests > 0 && since >= resendTotalsEvery) {
			counts := a.withResponses(a.own)
			counts.Levels = map[cluster.Limited]float64{}
			for of, b := range a.buckets {
				b.fill(now)
				counts.Levels[of] = b.level
			}
			all[name] = counts
			a.changed, a.sent, a.own.NewRequests, a.own.NewTokens = false, now, 0, 0
		}
	}
	return all
}

// totals returns today's counts of all holders, for a node that has missed messages.
func (l *Ledger) totals(now time.Time) map[string]Counts {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := map[string]Counts{}
	for name, a := range l.accounts {
		if own := a.own; own.Day == dayOf(now) && own.Requests+own.Tokens+own.Running > 0 {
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
		for of, n := range map[cluster.Limited][2]int64{
			cluster.LimitedRequests: {c.NewRequests, a.own.NewRequests}, cluster.LimitedTokens: {c.NewTokens, a.own.NewTokens},
		} {
			if b := a.buckets[of]; b != nil {
				b.fill(now)
				b.level -= float64(n[0])
				// Move the level towards the other node's. Otherwise the levels drift apart, and the node with the lowest level admits
				// nothing. The other node does not know yet what was used here since the last message.
				if level, has := c.Levels[of]; has {
					b.level += (level - float64(n[1]) - b.level) * convergenceRate
				}
			}
		}
		for _, id := range c.TakenOver {
			a.forget(id)
		}
		c.Open = maps.Clone(c.Open) // forget changes it
		a.others[from] = message{c, now}
	}
}
