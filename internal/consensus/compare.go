package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Raft assumes that every voter keeps its data. If a voter is restored from a backup or a disk snapshot, Raft may commit different
// commands at the same log indexes without noticing. So each node asks each new leader whether the leader's State descends from its own.

// compareEvery is the time between two comparisons with the same leader.
const compareEvery = 10 * time.Minute

// lostAfter is how long there must be no leader before a node asks whether the voters have lost their State.
const lostAfter = 10 * time.Second

// Comparison is a leader's State compared with that of another node.
type Comparison struct {
	// Follows says that the leader's State has all changes of the other one.
	Follows bool `json:"follows"`
	// Version and Incarnation are those of the leader's State.
	Version     uint64 `json:"version"`
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// Fork returns the last comparison if the leader lacks changes that this node knows to be committed, and otherwise nil.
func (c *Consensus) Fork() *Comparison { return c.fork.Load() }

// CompareAsLeader compares this node's State with one at a position. A node that does not lead returns cluster.ErrNotLeader.
func (c *Consensus) CompareAsLeader(ctx context.Context, p cluster.Position) (Comparison, error) {
	// After a barrier the leader's State has everything that was ever committed.
	if err := c.call(ctx, func() raft.Future { return c.raft.Barrier(c.cfg.ApplyTimeout) }); err != nil {
		return Comparison{}, raftError("compare states", err)
	}
	s := c.State()
	return Comparison{Follows: s.Follows(p), Version: s.Version, Incarnation: s.Incarnation}, nil
}

// votersLost reports whether most voters say that they have no State of this node's incarnation. They cannot elect a leader then: they
// wait for one that sends them the State.
func (c *Consensus) votersLost(ctx context.Context, voters []cluster.NodeID, own *cluster.State) bool {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.ApplyTimeout)
	defer cancel()
	lost := 0
	for _, id := range voters {
		if id == c.deps.Self {
			continue
		}
		if p, err := c.deps.Position(ctx, id); err == nil && (p.Version == 0 || p.Incarnation < own.Incarnation) {
			lost++
		}
	}
	return own.Founded() && lost > len(voters)/2
}

// isAt reports whether a node's State is at a position. Unlike a comparison, this makes no node write to its disk.
func (c *Consensus) isAt(ctx context.Context, id cluster.NodeID, p cluster.Position) bool {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.ApplyTimeout)
	defer cancel()
	other, err := c.deps.Position(ctx, id)
	return err == nil && other == p
}

// compare compares this node's State with that of each new leader, until ctx ends.
func (c *Consensus) compare(ctx context.Context) {
	var with Status
	var at time.Time
	led := time.Now()
	for {
		changed := c.Changed()
		now := c.Status()
		if now.Leader == "" { // a leader that comes back from a backup may lead in the same term again
			with = Status{}
		}
		own := c.State()
		if with.Leader != "" && time.Since(at) >= compareEvery && c.isAt(ctx, with.Leader, own.Position()) {
			at = time.Now()
		}
		due := now.Leader != with.Leader || now.Term != with.Term || time.Since(at) >= compareEvery
		waits := own == c.cfg.Known // the leader's State is on its way
		if due && now.Leader != "" && now.Leader != c.deps.Self && own.Founded() && !waits {
			asked, cancel := context.WithTimeout(ctx, c.cfg.ApplyTimeout) // the leader's disk may hang
			comparison, err := c.deps.Compare(asked, now.Leader, own.Position())
			cancel()
			if err == nil {
				with, at = now, time.Now()
				if !comparison.Follows && c.fork.Swap(&comparison) == nil {
					c.log.Error("the leader is missing changes that the cluster had committed: was it restored from a backup?",
						"leader", c.name(now.Leader), "its version", comparison.Version, "own version", own.Version)
					c.changed.notify()
				}
			}
			changed = nil // ask again after a while if there was no response
		}
		if now.Leader != "" || waits {
			led = time.Now()
		} else if time.Since(led) > lostAfter && c.votersLost(ctx, now.Voters, own) && c.fork.Swap(&Comparison{}) == nil {
			c.log.Error("most voters have lost changes that the cluster had committed: were they restored from a backup?",
				"own version", own.Version)
			c.changed.notify()
		}
		if !pause(ctx, changed, periodic.UntilTick(time.Second)) {
			return
		}
	}
}
