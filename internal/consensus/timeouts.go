package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// clockTick is the time between two measurements of this process's own delay.
	clockTick = 250 * time.Millisecond
	// maxFactor is the maximum factor on the timeouts.
	maxFactor = 4
	// shrinkAfter is the number of consecutive punctual ticks after which the factor shrinks by one.
	shrinkAfter = 20
	// leaderFactor is the factor on a leader's timeouts. A leader does not wait for heartbeats, but sends them: one
	// after each tenth of its timeout, or up to twice that. With a factor of 2, followers still get at least two within
	// their own timeout, and an idle cluster does half the work.
	leaderFactor = 2
	// restTimeout is Raft's timeout at rest. It keeps Raft's own timers from firing before those of adjustTimeouts.
	restTimeout = 3 * time.Second
)

// timeoutFactor is the factor on Raft's timeouts for a node that is itself delayed. If its own timers fire late, the leader's silence
// is probably this node's fault. The factor grows at once and shrinks slowly. The idea is from memberlist's Lifeguard (awareness.go).
type timeoutFactor struct {
	factor int // 1..maxFactor
	onTime int
}

// tick takes the delay of a tick and returns the new factor.
func (p *timeoutFactor) tick(late time.Duration) int {
	p.factor = max(p.factor, 1)
	// A delay of a quarter of the timeout gives the factor 2, a half gives 3, and so on.
	if need := min(1+int(4*late/heartbeat), maxFactor); need >= p.factor && need > 1 {
		p.factor, p.onTime = need, 0
		return p.factor
	}
	if p.onTime++; p.onTime >= shrinkAfter {
		p.factor, p.onTime = max(p.factor-1, 1), 0
	}
	return p.factor
}

// adjustTimeouts raises Raft's timeouts while this process is delayed, or while the leader rests.
func (c *Consensus) adjustTimeouts(ctx context.Context) {
	defer c.trans.rest.stir()
	delayed := timeoutFactor{factor: 1}
	for {
		changed, heard := c.Changed(), c.trans.rest.changed.wait()
		var wait time.Duration
		if _, leads := c.leads(); leads {
			wait = c.timeLeader()
		} else {
			wait = c.timeFollower(time.Duration(delayed.factor) * heartbeat)
		}
		due := time.Now().Add(wait)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-heard:
		case <-time.After(wait):
		}
		if late := time.Since(due); late >= 0 {
			delayed.tick(late)
		}
	}
}

// timeLeader sets a leader's timeouts, and returns the time until the next call.
func (c *Consensus) timeLeader() time.Duration {
	if !c.trans.rest.settle() {
		c.setTimeouts(leaderFactor * heartbeat)
		return periodic.UntilTick(clockTick)
	}
	// When its timeout shrinks, Raft sends all heartbeats at once. That renews the lease with one wake-up for all followers.
	c.setTimeouts(restTimeout + 1)
	c.setTimeouts(restTimeout)
	if len(c.State().Members) == 1 {
		return periodic.UntilTick(restBeat)
	}
	return periodic.UntilTick(clockTick)
}

// timeFollower is like timeLeader for all other nodes. When its timeout shrinks, Raft checks the leader's silence at once.
func (c *Consensus) timeFollower(timeout time.Duration) time.Duration {
	left := time.Until(c.trans.rest.leaderDue().Add(timeout))
	if left <= 0 || c.raft.State() != raft.Follower {
		c.setTimeouts(timeout)
		return periodic.UntilTick(clockTick)
	}
	c.setTimeouts(restTimeout)
	return min(left, periodic.UntilTick(restBeat))
}

func (c *Consensus) setTimeouts(d time.Duration) {
	rc := c.raft.ReloadableConfig()
	rc.HeartbeatTimeout, rc.ElectionTimeout = d, d
	if err := c.raft.ReloadConfig(rc); err != nil {
		c.log.Warn("cannot change raft's timeouts", "err", err)
	}
}
