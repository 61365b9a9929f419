package ledger

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A clock may jump over midnight and back, and the nodes' clocks may disagree. An account therefore keeps the counts of the day that each
// node has last left, and a quota also counts what was used on a day that has not begun here yet.

// thisNode stands for this node in account.leftDays.
const thisNode cluster.NodeID = ""

func dayOf(at time.Time) int64 { return at.Unix() / int64(cluster.PerDay/time.Second) }

// turnTo makes a day the present one of this node's counts. If the clock has returned to the day that it last left, that day's counts
// come back.
func (a *account) turnTo(day int64) {
	if a.own.Day == day {
		return
	}

	left := a.leftDays[thisNode]
	a.leaveDay(thisNode, a.own, day)
	a.own.Day = day
	a.own.Requests = 0
	a.own.Tokens = 0

	if left.Day == day {
		a.own.Requests = left.Requests
		a.own.Tokens = left.Tokens
		a.changed = true
	}
}

// leaveDay keeps a node's last counts if it goes on to another day. A day without use does not displace the one that is kept.
func (a *account) leaveDay(node cluster.NodeID, last Counts, nextDay int64) {
	if a.leftDays[node].Day == nextDay {
		delete(a.leftDays, node)
	}
	if last.Day != nextDay && last.Requests+last.Tokens > 0 {
		a.leftDays[node] = Counts{Day: last.Day, Requests: last.Requests, Tokens: last.Tokens}
	}
}

// usedToday returns the requests or tokens that count against a daily quota, over all nodes.
func (a *account) usedToday(kind cluster.Limited, now time.Time) (used int64) {
	today := dayOf(now)
	add := func(c Counts) {
		if c.Day != today && c.Day != today+1 {
			return
		}
		if kind == cluster.LimitedTokens {
			used += c.Tokens
		} else {
			used += c.Requests
		}
	}

	add(a.own)
	for _, other := range a.others {
		add(other.Counts)
	}
	for _, left := range a.leftDays {
		add(left)
	}
	return used
}
