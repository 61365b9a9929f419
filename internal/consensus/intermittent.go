package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// demotionWait is how long a stopping follower waits for the leader to take its vote.
const demotionWait = 3 * time.Second

// Presence says whether the cluster can count on a member to be there.
type Presence struct {
	Known        bool // the member has described itself
	Intermittent bool
	Left         bool // it has announced its stop, and has not started again
	Running      bool
}

// hasIntermittent reports whether a member that could vote comes and goes. Otherwise all are servers, whose votes stay during a stop.
func (c *Consensus) hasIntermittent(members []cluster.NodeID) bool {
	return c.deps.Presence != nil && slices.ContainsFunc(members, func(id cluster.NodeID) bool {
		return c.deps.Presence(id).Intermittent && c.deps.Votes(id)
	})
}

// limitIntermittent keeps the members that come and go, or were stopped, in the minority of the voters. It does nothing unless a member
// that stays on is there to lead.
func (c *Consensus) limitIntermittent(p *situation, seen map[cluster.NodeID]reachability, now time.Time) {
	if !c.hasIntermittent(p.members) {
		return
	}
	var voters, observers []cluster.NodeID // that the cluster cannot count on
	steady, there := 0, false
	for _, id := range p.members {
		presence := c.deps.Presence(id)
		goes := presence.Intermittent || presence.Left
		switch {
		case p.nonvoting[id]:
		case goes && slices.Contains(p.voters(), id):
			voters = append(voters, id)
		case goes:
			observers = append(observers, id)
		case presence.Known && !(id == p.self && p.leaving):
			steady++
			// A member that has just handed over in order to leave must not get the leadership back.
			there = there || id == p.self || p.conditions[id] == up && now.Sub(seen[id].since) >= c.cfg.ReplaceAfter
		}
	}
	if !there {
		return
	}
	all := slices.Concat(voters, observers)
	for _, id := range all[min(len(all), steady-1, (p.maxVoters-1)/2):] {
		p.nonvoting[id] = true
	}
	for _, id := range voters {
		if presence := c.deps.Presence(id); presence.Left && presence.Running {
			p.stopping = append(p.stopping, id)
		}
	}
}

// awaitDemotion keeps a stopping follower in Raft while the leader needs its vote to move the votes to the members that stay.
func (c *Consensus) awaitDemotion(ctx context.Context) {
	if !c.hasIntermittent(c.Status().Voters) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, demotionWait)
	defer cancel()
	for {
		changed := c.Changed()
		if !c.voteIsNeeded() || !pause(ctx, changed, demotionWait/30) {
			return
		}
	}
}

// voteIsNeeded reports whether other voters stay on, but are no majority. An intermittent voter may be gone already, and still seem healthy.
func (c *Consensus) voteIsNeeded() bool {
	st, steady := c.Status(), 0
	for _, id := range st.Voters {
		if id != c.deps.Self && c.deps.Healthy(id) && !c.deps.Presence(id).Intermittent {
			steady++
		}
	}
	return st.Quorum && slices.Contains(st.Voters, c.deps.Self) && steady > 0 && steady <= len(st.Voters)/2
}
