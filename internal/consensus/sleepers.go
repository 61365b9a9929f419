package consensus

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// limitSleepers keeps the members that may sleep in the minority of the voters. It does nothing unless a member that stays on is there to lead.
func (c *Consensus) limitSleepers(p situation, seen map[cluster.NodeID]reachability, now time.Time) {
	if c.deps.Habits == nil {
		return
	}
	var sleepers []cluster.NodeID
	steady, there := 0, false
	for _, id := range p.members {
		switch sleeps, staysOn := c.deps.Habits(id); {
		case p.nonvoting[id]:
		case sleeps:
			sleepers = append(sleepers, id)
		case staysOn && !(id == p.self && p.leaving):
			steady++
			// A member that has just handed over in order to leave must not get the leadership back.
			there = there || id == p.self || p.conditions[id] == up && now.Sub(seen[id].since) >= c.cfg.ReplaceAfter
		}
	}
	if there {
		for _, id := range sleepers[min(len(sleepers), steady-1, (p.maxVoters-1)/2):] {
			p.nonvoting[id] = true
		}
	}
}
