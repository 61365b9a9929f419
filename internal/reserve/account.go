package reserve

import (
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// account is the state of one reserve.
type account struct {
	day     string // in UTC
	used    int64  // tokens of the requests that have ended on that day
	running []*claim

	trouble     cluster.Reason
	troubleAt   time.Time
	failures    int // in a row
	pausedUntil time.Time
}

// claim is the share of a running request in the day's tokens.
type claim struct {
	expected int64 // for the whole request
	spent    int64 // so far
}

const (
	// leastGrace is the least number of tokens by which running answers may pass the limit, so that they can end.
	leastGrace = 1024
	// After a failure, a reserve gets no requests for firstPause. The time doubles with each failure in a row, up to longestPause.
	firstPause   = time.Second
	longestPause = time.Minute
	// longestRetryAfter bounds the pause that a reserve asks for.
	longestRetryAfter = 10 * time.Minute
	// shownFor is how long a trouble is reported if no request shows that it is over.
	shownFor = time.Hour
)

// ceiling returns the count at which running answers are cut.
func ceiling(limit int64) int64 { return limit + max(limit/10, leastGrace) }

func usedUp(limit int64) string {
	return fmt.Sprintf("has used up its daily quota of %d tokens, which resets at midnight UTC", limit)
}

// spent returns the day's tokens, with those of running requests.
func (a *account) spent() int64 {
	sum := a.used
	for _, c := range a.running {
		sum += c.spent
	}
	return sum
}

// admit adds a request, or says why not. full says that the request may come again when another one has ended.
// A request waits while the running ones may use up the limit. So many requests at once overrun it no more than one does.
func (a *account) admit(c *claim, limit int64, slots int, now time.Time) (whyNot string, full bool) {
	expected := a.used
	for _, other := range a.running {
		expected += max(other.expected, other.spent)
	}
	switch {
	case a.used >= limit:
		return usedUp(limit), false
	case now.Before(a.pausedUntil):
		return a.trouble.Text, false
	case a.used+c.spent > ceiling(limit):
		return fmt.Sprintf("has %d tokens left of its daily quota, and the prompt has about %d", limit-a.used, c.spent), false
	case len(a.running) >= slots, expected >= limit, expected+c.spent > ceiling(limit):
		return "", true
	}
	a.running = append(a.running, c)
	return "", false
}

// settle ends a request that has used so many tokens.
func (a *account) settle(c *claim, tokens int64) {
	a.running = slices.DeleteFunc(a.running, func(other *claim) bool { return other == c })
	a.used += tokens
}

// note records a trouble that does not keep requests from the reserve.
func (a *account) note(why cluster.Reason, now time.Time) {
	if !now.Before(a.pausedUntil) { // otherwise the reason for the pause stays
		a.trouble, a.troubleAt = why, now
	}
}

// pause records a failure, and keeps requests from the reserve for a while. asked is the time that the reserve has named, or 0.
func (a *account) pause(why cluster.Reason, asked time.Duration, now time.Time) {
	if now.Before(a.pausedUntil) { // many requests fail at once
		return
	}
	wait := min(asked, longestRetryAfter)
	if wait <= 0 {
		wait = min(firstPause<<min(a.failures, 10), longestPause)
	}
	a.failures++
	a.trouble, a.troubleAt, a.pausedUntil = why, now, now.Add(wait)
}

// recover forgets all troubles.
func (a *account) recover() { a.trouble, a.failures, a.pausedUntil = cluster.Reason{}, 0, time.Time{} }

// report is what the other nodes hear of an account.
type report struct {
	used    int64
	trouble cluster.Reason
	paused  bool
}

func (a *account) report(now time.Time) report {
	r := report{used: a.used, paused: now.Before(a.pausedUntil)}
	if now.Sub(a.troubleAt) < shownFor {
		r.trouble = a.trouble
	}
	return r
}
