package consensus

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// lagAllowed is the number of log entries that an observer may lack and still become a voter. While commands are being committed, every
// follower lacks a few.
const lagAllowed = 64

// removalNotice is how long the leader waits until a removed member has received its removal.
const removalNotice = 2 * time.Second

// reachability says how long a server has been reachable or unreachable, and whether it was removed from the cluster.
type reachability struct {
	reachable bool
	since     time.Time

	removed      bool
	removedAt    time.Time
	removedIndex uint64 // the log contains the removal at this index or before it
}

// reconcile adapts Raft's configuration to the members, one change at a time, while this node leads.
func (c *Consensus) reconcile(ctx context.Context) error {
	seen := map[cluster.NodeID]reachability{}
	var failed change // the last failure, to log it only once
	for {
		changed := c.Changed()
		p := c.situation(seen, time.Now())
		next, ok := nextChange(p)
		if ok {
			err := c.apply(ctx, next)
			switch {
			case err == nil:
				c.log.Info("changed the voters or observers", "do", string(next.action), "node", c.name(next.id), "id", next.id)
				failed = change{}
				if ctx.Err() == nil {
					continue
				}
			case ctx.Err() != nil: // the leadership has ended; the next leader decides again
			case failed != next:
				c.log.Warn("cannot change the voters or observers; trying again",
					"do", string(next.action), "node", c.name(next.id), "err", err)
				failed = next
			}
			changed = nil // repeat a failed change only after reconcileEvery
		}
		if !pause(ctx, changed, periodic.UntilTick(reconcileEvery)) {
			return nil
		}
	}
}

// situation collects the input of nextChange. seen keeps the reachability of each server between two calls.
func (c *Consensus) situation(seen map[cluster.NodeID]reachability, now time.Time) situation {
	p := situation{
		conditions: map[cluster.NodeID]condition{}, uninformed: map[cluster.NodeID]bool{},
		nonvoting: map[cluster.NodeID]bool{}, self: c.deps.Self, leaving: c.leaving.Load(), maxVoters: c.cfg.Voters,
	}
	state := c.State()
	for _, m := range state.Sorted() {
		p.members = append(p.members, m.ID)
		p.nonvoting[m.ID] = !c.deps.Votes(m.ID)
	}
	for _, s := range c.raft.GetConfiguration().Configuration().Servers {
		id := cluster.NodeID(s.ID)
		p.servers = append(p.servers, raftServer{id: id, votes: s.Suffrage == raft.Voter})
		f := c.trans.follower(id, c.raft.CurrentTerm())
		h := seen[id]
		h.update(c.deps.Healthy(id) && now.Sub(f.lastResponse) < leaderFactor*heartbeat, now)
		if _, member := state.Members[id]; member {
			h.removed = false
		} else {
			h.setRemoved(c.raft.CommitIndex(), now)
			p.uninformed[id] = h.reachable && f.knownCommit < h.removedIndex && now.Sub(h.removedAt) < removalNotice
		}
		seen[id] = h
		p.conditions[id] = c.judge(h, f, s.Suffrage == raft.Voter, now)
	}
	for id := range seen {
		if _, ok := p.conditions[id]; !ok {
			delete(seen, id)
		}
	}
	p.finishing = c.finishing.Load()
	c.limitIntermittent(&p, seen, now)
	return p
}

func (h *reachability) update(ok bool, now time.Time) {
	if h.since.IsZero() || h.reachable != ok {
		h.reachable, h.since = ok, now
	}
}

func (h *reachability) setRemoved(index uint64, now time.Time) {
	if !h.removed {
		h.removed, h.removedAt, h.removedIndex = true, now, index
	}
}

// judge returns a server's condition.
func (c *Consensus) judge(h reachability, f followerState, votes bool, now time.Time) condition {
	span := now.Sub(h.since)
	switch {
	case !h.reachable && span >= c.cfg.ReplaceAfter:
		return lost
	case !h.reachable:
		return unsteady
	case votes:
		return up
	case f.match == 0 || f.match+lagAllowed < c.raft.CommitIndex():
		return unsteady
	case span < steadyAfter && !c.leaving.Load():
		return unsteady
	}
	return up
}

// apply makes a change. It returns when the change is committed, or when this node no longer leads.
func (c *Consensus) apply(ctx context.Context, ch change) error {
	id, addr := server(ch.id)
	err := c.call(ctx, func() raft.Future {
		switch ch.action {
		case observe:
			return c.raft.AddNonvoter(id, addr, 0, c.cfg.ApplyTimeout)
		case promote:
			return c.raft.AddVoter(id, addr, 0, c.cfg.ApplyTimeout)
		case demote:
			return c.raft.DemoteVoter(id, 0, c.cfg.ApplyTimeout)
		case drop:
			return c.raft.RemoveServer(id, 0, c.cfg.ApplyTimeout)
		default:
			return c.raft.LeadershipTransferToServer(id, addr)
		}
	})
	if err != nil {
		return fmt.Errorf("%s %s: %w", ch.action, ch.id, err)
	}
	return nil
}
