package plan

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// needlessFor is how long a copy must have been needless before it is stopped. The View may still show another copy that has ended.
const needlessFor = 2 * time.Second

// errNeedless ends a copy for which a changed placement has no use.
var errNeedless = cluster.Explained(cluster.ErrChanged, "the placement no longer needs this replica")

// cancelNeedless ends the fetches that a later change of their placement has made needless. The node then stops its copy, unless a user's
// pull waits for it.
func (e *executor) cancelNeedless(now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	state := e.deps.State()
	for _, a := range e.last {
		r := a.run
		if r == nil || a.step.Kind != placement.Fetch {
			continue
		}

		desired, isDesired := state.DesiredModel(a.step.Name)
		hasChanged := isDesired && desired.Version > r.version
		if !hasChanged || !placement.IsNeedless(e.deps.View(), desired, a.step.Node) {
			r.neededAt = now
		} else if now.Sub(r.neededAt) > needlessFor {
			r.cancel(errNeedless)
		}
	}
}

// Awaited calls placement.Awaited with this node's current View and configuration.
func (p *Planner) Awaited(desired cluster.Desired) []cluster.NodeID {
	return placement.Awaited(p.deps.Config(), placement.Input{View: p.deps.View(), Now: time.Now()}, desired)
}

// Halt calls placement.Halt with this node's current View and configuration.
func (p *Planner) Halt(desired cluster.Desired, stopped, continuing []cluster.NodeID) (cluster.Desired, bool) {
	return placement.Halt(p.deps.Config(), placement.Input{View: p.deps.View(), Now: time.Now()}, desired, stopped, continuing)
}

// IsNeedless calls placement.IsNeedless with this node's current View.
func (p *Planner) IsNeedless(desired cluster.Desired, id cluster.NodeID) bool {
	return placement.IsNeedless(p.deps.View(), desired, id)
}
