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
	StaysOn      bool // its owner says so, or it has run for days
	Left         bool // it has announced its stop, and has not started again
	Running      bool
}

// hasIntermittent reports whether a member that could vote is intermittent, or has stopped and may not be back soon. Otherwise all
// members count as servers; see limitStoppedServers.
func (c *Consensus) hasIntermittent(members []cluster.NodeID) bool {
	return c.deps.Presence != nil && slices.ContainsFunc(members, func(id cluster.NodeID) bool {
		presence := c.deps.Presence(id)
		mayStayOff := presence.Left && !presence.StaysOn
		return (presence.Intermittent || mayStayOff) && c.deps.Votes(id)
	})
}

// limitIntermittent keeps intermittent and stopped members a minority of the voters. If the cluster has no always-on member to lead, it
// does so only for the stopped ones.
func (c *Consensus) limitIntermittent(p *situation, seen map[cluster.NodeID]reachability, now time.Time) {
	if !c.hasIntermittent(p.members) {
		c.limitStoppedServers(p, seen)
		return
	}
	if !c.limitVoters(p, seen, now, func(m Presence) bool { return m.Intermittent || m.Left }) && !c.hasAlwaysOn(p.members) {
		c.limitVoters(p, seen, now, func(m Presence) bool { return m.Left })
	}
}

// hasAlwaysOn reports whether some member that could vote is neither intermittent nor stopped.
func (c *Consensus) hasAlwaysOn(members []cluster.NodeID) bool {
	return slices.ContainsFunc(members, func(id cluster.NodeID) bool {
		presence := c.deps.Presence(id)
		return !presence.Intermittent && !presence.Left && c.deps.Votes(id)
	})
}

// limitVoters keeps the members for which mayGo is true a minority of the voters. It returns false, and changes nothing, if none of the
// other members is available to lead.
func (c *Consensus) limitVoters(p *situation, seen map[cluster.NodeID]reachability, now time.Time, mayGo func(Presence) bool) bool {
	var voters, observers []cluster.NodeID // the members that the cluster cannot count on
	steady, there := 0, false
	for _, id := range p.members {
		presence := c.deps.Presence(id)
		goes := mayGo(presence)
		switch {
		case p.nonvoting[id]:
		case goes && slices.Contains(p.voters(), id):
			voters = append(voters, id)
		case goes:
			observers = append(observers, id)
		case presence.Known && !(id == p.self && p.leaving):
			steady++
			// A member that has just handed over in order to leave must not get the leadership back.
			there = there || id == p.self || (p.conditions[id] == up && now.Sub(seen[id].since) >= c.cfg.ReplaceAfter)
		}
	}
	if !there {
		return false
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
	return true
}

// awaitDemotion keeps a stopping follower in Raft while the leader needs its vote to move the votes to the members that stay.
func (c *Consensus) awaitDemotion(ctx context.Context) {
	st := c.Status()
	amongServers := c.runningServers(slices.Concat(st.Voters, st.Observers)) > 0
	if !amongServers && !c.hasIntermittent(st.Voters) {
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

// voteIsNeeded reports whether other members stay on, but are not a majority of the voters.
// An intermittent voter may be gone already, and still seem healthy.
func (c *Consensus) voteIsNeeded() bool {
	st, steady := c.Status(), 0
	hasAlwaysOn := c.hasAlwaysOn(st.Voters)
	for _, id := range st.Voters {
		if id != c.deps.Self && c.deps.Healthy(id) && !(hasAlwaysOn && c.deps.Presence(id).Intermittent) {
			steady++
		}
	}
	hasHeir := steady > 0 || c.runningServers(st.Observers) > 0
	return st.Quorum && slices.Contains(st.Voters, c.deps.Self) && hasHeir && steady <= len(st.Voters)/2
}
