package consensus

import (
	"context"
	"fmt"
	"maps"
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
	// The last failed change is remembered, so that it is logged only once.
	var failed change

	for {
		changed := c.Changed()
		p := c.situation(seen, time.Now())
		next, ok := nextChange(p)
		if ok {
			err := c.applyChange(ctx, next)
			if err == nil {
				c.log.Info("changed the voters or observers", "do", string(next.action), "node", c.name(next.id), "id", next.id)
				failed = change{}
				if ctx.Err() == nil {
					continue
				}
			}

			// A failure after the end of the leadership does not matter, because the next leader decides again.
			if err != nil && ctx.Err() == nil && failed != next {
				c.log.Warn("cannot change the voters or observers; trying again",
					"do", string(next.action), "node", c.name(next.id), "err", err)
				failed = next
			}

			// A failed change is repeated only at the next tick.
			changed = nil
		}

		if !waitForChange(ctx, changed, periodic.UntilTick(reconcileEvery)) {
			return nil
		}
	}
}

// situation collects the input of nextChange. seen keeps the reachability of each server between two calls.
func (c *Consensus) situation(seen map[cluster.NodeID]reachability, now time.Time) situation {
	p := situation{
		conditions: map[cluster.NodeID]condition{},
		uninformed: map[cluster.NodeID]bool{},
		nonvoting:  map[cluster.NodeID]bool{},
		self:       c.deps.Self,
		leaving:    c.leaving.Load(),
		maxVoters:  c.cfg.Voters,
	}

	state := c.State()
	for _, m := range state.Sorted() {
		p.members = append(p.members, m.ID)
		p.nonvoting[m.ID] = !c.deps.Votes(m.ID)
	}

	for _, s := range c.raft.GetConfiguration().Configuration().Servers {
		id := cluster.NodeID(s.ID)
		votes := s.Suffrage == raft.Voter
		p.servers = append(p.servers, raftServer{id: id, votes: votes})

		follower := c.trans.follower(id, c.raft.CurrentTerm())
		respondsToRaft := now.Sub(follower.lastResponse) < leaderFactor*heartbeat
		reach := seen[id]
		reach.update(c.deps.Healthy(id) && respondsToRaft, now)

		// A removed member stays in Raft for a moment, so that it can receive its own removal.
		if _, member := state.Members[id]; member {
			reach.removed = false
		} else {
			reach.setRemoved(c.raft.CommitIndex(), now)
			lacksRemoval := follower.knownCommit < reach.removedIndex
			p.uninformed[id] = reach.reachable && lacksRemoval && now.Sub(reach.removedAt) < removalNotice
		}

		seen[id] = reach
		p.conditions[id] = c.judge(reach, follower, votes, now)
	}

	maps.DeleteFunc(seen, func(id cluster.NodeID, _ reachability) bool {
		_, inRaft := p.conditions[id]
		return !inRaft
	})

	p.finishing = c.finishing.Load()
	c.limitIntermittent(&p, seen, now)
	return p
}

func (r *reachability) update(reachable bool, now time.Time) {
	if r.since.IsZero() || r.reachable != reachable {
		r.reachable = reachable
		r.since = now
	}
}

func (r *reachability) setRemoved(index uint64, now time.Time) {
	if !r.removed {
		r.removed = true
		r.removedAt = now
		r.removedIndex = index
	}
}

// judge returns a server's condition. A lost voter may be replaced, an observer that is up may be promoted, and an unsteady server
// keeps its role.
func (c *Consensus) judge(reach reachability, follower followerState, votes bool, now time.Time) condition {
	unchangedFor := now.Sub(reach.since)
	switch {
	case !reach.reachable && unchangedFor >= c.cfg.ReplaceAfter:
		return lost
	case !reach.reachable:
		return unsteady
	case votes:
		return up
	}

	// An observer must also have the log, and have been reachable for a while. A leader that is about to stop does not wait that long.
	lags := follower.match == 0 || follower.match+lagAllowed < c.raft.CommitIndex()
	tooNew := unchangedFor < steadyAfter && !c.leaving.Load()
	if lags || tooNew {
		return unsteady
	}
	return up
}

// applyChange makes a change. It returns when the change is committed, or when this node no longer leads.
func (c *Consensus) applyChange(ctx context.Context, ch change) error {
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
