package split

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// releaseLag is how long a lender needs to end a server, and to report that its memory is free.
const releaseLag = 3 * time.Second

// hold is the memory of a plan that runs.
type hold struct {
	plan     Plan
	evict    chan struct{} // its group receives from it only while the engine is idle
	released chan struct{}
}

// addTo adds the bytes that the plan takes on each machine.
func (h *hold) addTo(bytes map[cluster.NodeID]int64, head cluster.NodeID) {
	for _, size := range h.plan.HeadSizes {
		bytes[head] += size
	}
	for _, p := range h.plan.Parts {
		bytes[p.Lender] += p.Bytes
	}
}

// Held returns the bytes that this head node's models take on each machine. Another model can get them by evicting those.
func (r *Runner) Held() map[cluster.NodeID]int64 {
	bytes := map[cluster.NodeID]int64{}
	for _, g := range r.all() {
		if h := g.hold.Load(); h != nil {
			h.addTo(bytes, r.deps.View().Self)
		}
	}
	return bytes
}

// planEvicting plans with the memory of this head node's other split models. It returns no victims if their memory would not help.
func (g *group) planEvicting(without []cluster.NodeID) (plan Plan, victims []*hold) {
	freed := map[cluster.NodeID]int64{}
	for _, other := range g.all() {
		h := other.hold.Load()
		if h == nil {
			continue
		}
		victims = append(victims, h)
		h.addTo(freed, g.deps.View().Self)
		// These lenders may have failed only because they were full.
		without = slices.DeleteFunc(slices.Clone(without), func(id cluster.NodeID) bool { return freed[id] > 0 })
		if plan, err := g.deps.Plan(g.ctx, g.model, freed, without); err == nil {
			return plan, victims
		}
	}
	return Plan{}, nil
}

// evict ends the victims' engines when they are idle, as an Ollama unloads one model for another. It gives up if no request waits any more.
func (g *group) evict(victims []*hold) {
	for len(victims) > 0 && g.awaited() {
		select {
		case <-g.ctx.Done():
			return
		case <-g.asked:
		case victims[0].evict <- struct{}{}:
		case <-victims[0].released:
			victims = victims[1:]
		}
	}
	select {
	case <-g.ctx.Done():
	case <-time.After(releaseLag):
	}
}

// evicted reports whether another group waits for this memory.
func (h *hold) evicted() bool {
	select {
	case <-h.evict:
		return true
	default:
		return false
	}
}
