// Package plan reconciles the cluster with its desired state. It is the only place from which one node changes others.
//
// Once a second the leader compares the desired state (cluster.State) with what the nodes report (cluster.View). Package placement says
// which node fetches a model, removes its replica or loads it. Package heal says which remedy a faulty node needs. This package has the
// nodes do these steps, one at a time for each model on each node. After a failure it waits longer each time. A new leader needs nothing
// from the last one, because the nodes report what is under way.
//
// Steps have no list of dependencies. A step is due only when the View shows what it needs: a replica is loaded after it has arrived, and
// an old one is removed after the new one is ready. All due steps run in parallel.
//
// Any node can call Place to change where a model is, and Do to run a step and follow its progress.
//
// Start reading at Planner.Lead, then executor.begin.
package plan

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// Deps is what a Planner needs of its node. All functions may be called from many goroutines.
type Deps struct {
	Log  *slog.Logger
	Self cluster.NodeID
	// Config returns the configuration, which may change while the node runs.
	Config func() placement.Config
	View   func() *cluster.View
	State  func() *cluster.State
	// Apply commits a command through the current leader.
	Apply func(context.Context, cluster.Command) error
	// Supported returns an error if the version of some member does not know a command.
	Supported func(context.Context, cluster.Command) error
	// Refresh fetches another node's current report, so that the View shows what that node has just done.
	Refresh func(context.Context, cluster.NodeID)
	Peers   peercall.Caller
	// Do carries out a step on its node, and returns when it is done. To gets records of its progress.
	Do func(ctx context.Context, s Step, to func(record []byte) error) error
	// Remedies returns the steps of kind Treat that are due now, and whether a user must approve them. treated are the nodes with a
	// running one, and resting those that get none now.
	Remedies func(treated, resting []cluster.NodeID) (due []Step, ask bool)
}

// Planner runs the reconciliation while its node is the leader, and otherwise forwards requests to the leader.
type Planner struct {
	deps  Deps
	steps atomic.Pointer[executor] // nil while this node is not the leader
}

// New returns a Planner.
func New(deps Deps) *Planner { return &Planner{deps: deps} }

const compareEvery = time.Second

// Lead reconciles the cluster with its desired state until ctx ends. The caller ends ctx when this node loses the leadership.
func (p *Planner) Lead(ctx context.Context) error {
	steps := &executor{deps: p.deps, ctx: ctx, last: map[target]*attempt{}}
	defer steps.work.Wait()
	p.steps.Store(steps)
	defer p.steps.Store(nil)
	seen := &history{
		since:    time.Now(),
		down:     map[cluster.NodeID]time.Time{},
		needed:   map[need]time.Time{},
		replicas: map[string]*replicaHistory{},
	}
	ticker := periodic.NewTicker(ctx, compareEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		steps.cancelUndesired()
		p.compare(steps, seen)
		p.treatNext(steps)
	}
}

// history is what this node has observed since it became the leader.
type history struct {
	since    time.Time                    // when it became the leader
	down     map[cluster.NodeID]time.Time // since when the engines of nodes have not been ready
	needed   map[need]time.Time           // since when steps have been needed
	replicas map[string]*replicaHistory   // of the models that had enough replicas once
}

// need is a step without its reason.
type need struct {
	kind         placement.Kind
	node         cluster.NodeID
	name, digest string
}

// startDelay returns how long a step must have been needed before it begins. The models of a node that has just come back are not known
// at once. A removal waits longest, because it cannot be undone.
func startDelay(kind placement.Kind) time.Duration {
	switch kind {
	case placement.Remove:
		return 5 * time.Second
	case placement.Fetch:
		return 2 * time.Second
	}
	return time.Second
}

// compare begins the steps that have been needed for long enough.
func (p *Planner) compare(steps *executor, seen *history) {
	view, now, cfg := p.deps.View(), time.Now(), p.deps.Config()
	if view.Leader != p.deps.Self || !view.Quorum {
		return
	}
	unknown := false // the models of some dead node are unknown
	for _, n := range view.Nodes {
		if n.Condition != cluster.Dead && n.ID != p.deps.Self && n.Boot == 0 {
			return // a live node has not reported its models yet
		}
		unknown = unknown || (n.Condition == cluster.Dead && n.Boot == 0)
		if n.Engine == nil || n.Engine.Condition == cluster.EngineReady || n.Engine.Condition == cluster.EngineSilent { // may only be slow
			delete(seen.down, n.ID)
		} else if seen.down[n.ID].IsZero() {
			seen.down[n.ID] = now
		}
	}
	in := placement.Input{View: view, State: p.deps.State(), Now: now, Since: seen.since, Down: seen.down}
	in.Running = steps.running()
	done, failed := steps.ended(now)
	in.Running, in.Failed = append(in.Running, done...), failed
	p.forgetAbandoned(steps.ctx, in)
	actions := placement.Plan(cfg, in)
	seen.noteLostReplicas(in, actions)
	needed := map[need]time.Time{}
	for _, a := range actions {
		key := need{a.Kind, a.Node, a.Name, a.Digest}
		first, was := seen.needed[key]
		if !was {
			first = now
		}
		needed[key] = first
		if a.Repairs() {
			c := seen.replicas[cluster.CanonicalModel(a.Name)]
			awaited := (unknown && now.Sub(seen.since) < cfg.RepairAfter) ||
				(c != nil && !c.lost.IsZero() && now.Sub(c.lost) < cfg.RepairAfter)
			if awaited {
				continue
			}
		}
		if now.Sub(first) >= startDelay(a.Kind) {
			steps.begin(Step{Action: a})
		}
	}
	seen.needed = needed
}

// replicaHistory is what the leader has seen of the replicas of a model.
type replicaHistory struct {
	version uint64 // of the cluster.Desired that they fulfilled
	on      []cluster.NodeID
	lost    time.Time // since when there have been too few of them; zero: there are enough
}

// noteLostReplicas records since when a model has been missing replicas on nodes that are up. Their repair is delayed, because the disk
// may soon be mounted again. Replicas on dead nodes do not count here, because package placement has already waited for them. A model
// whose placement has just changed has lost none.
func (h *history) noteLostReplicas(in placement.Input, actions []placement.Action) {
	short := map[string]bool{}
	for _, a := range actions {
		if _, damaged := in.View.Node(a.Node).Model(cluster.CanonicalModel(a.Name)); a.Repairs() && !damaged {
			short[cluster.CanonicalModel(a.Name)] = true
		}
	}
	for key, w := range in.State.Models {
		c, changed := h.replicas[key], w.Replicas == cluster.EveryNode // a new node gets its replica at once
		var on []cluster.NodeID
		for _, r := range in.View.Replicas(key) {
			if r.Is(w.Digest) {
				on = append(on, r.Node.ID)
				changed = changed || !r.Node.Serves()
			}
		}
		if c != nil {
			removed := slices.ContainsFunc(c.on, func(id cluster.NodeID) bool { return in.View.Node(id) == nil })
			changed = changed || c.version != w.Version || removed
		}
		switch {
		case w.Deleted != nil || changed:
			delete(h.replicas, key)
		case !short[key] && len(on) >= int(w.Replicas):
			h.replicas[key] = &replicaHistory{version: w.Version, on: on}
		case short[key] && c != nil && c.lost.IsZero():
			c.lost = in.Now
		}
	}
}
