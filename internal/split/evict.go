package split

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// releaseLag is how long a lender needs to end a server, and to report that its memory is free.
const releaseLag = 3 * time.Second

// A reservation is the memory that a running split model takes on its head node and its lenders. Another split model of the same
// head node can get that memory by evicting the model.
type reservation struct {
	plan     Plan
	evict    chan struct{} // a send evicts the model; it is received only while the model's engine is idle
	released chan struct{} // closed when the memory has been given back
}

// addTo adds the bytes that the plan takes on each machine.
func (reserved *reservation) addTo(bytes map[cluster.NodeID]int64, head cluster.NodeID) {
	for _, size := range reserved.plan.HeadSizes {
		bytes[head] += size
	}
	for _, p := range reserved.plan.Parts {
		bytes[p.Lender] += p.Bytes
	}
}

// Held returns the bytes that this head node's models take on each machine. Another model can get them by evicting those.
func (r *Runner) Held() map[cluster.NodeID]int64 {
	bytes := map[cluster.NodeID]int64{}
	for _, g := range r.all() {
		if reserved := g.reservation.Load(); reserved != nil {
			reserved.addTo(bytes, r.deps.View().Self)
		}
	}
	return bytes
}

// planEvicting plans with the memory of this head node's other split models. It returns no victims if their memory would not help.
// The lenders in without have failed recently, and are left out of the plan unless a victim frees memory on them.
func (g *group) planEvicting(without []cluster.NodeID) (plan Plan, victims []*reservation) {
	freed := map[cluster.NodeID]int64{}
	for _, other := range g.all() {
		reserved := other.reservation.Load()
		if reserved == nil {
			continue
		}

		victims = append(victims, reserved)
		reserved.addTo(freed, g.deps.View().Self)

		// These lenders may have failed only because they were full.
		without = slices.DeleteFunc(slices.Clone(without), func(id cluster.NodeID) bool { return freed[id] > 0 })
		if plan, err := g.deps.Plan(g.ctx, g.model, freed, without); err == nil {
			return plan, victims
		}
	}
	return Plan{}, nil
}

// evict ends the victims' engines when they are idle, as an Ollama unloads one model for another. It gives up if no request waits any more.
func (g *group) evict(victims []*reservation) {
	for len(victims) > 0 && g.hasWaiters() {
		select {
		case <-g.ctx.Done():
			return
		case <-g.waitersChanged:
			// The number of waiting requests has changed, so the loop checks it again.
		case victims[0].evict <- struct{}{}:
		case <-victims[0].released:
			victims = victims[1:]
		}
	}

	periodic.Sleep(g.ctx, releaseLag)
}

// takeEvictionRequest reports whether another model waits for this memory. It consumes that model's request.
func (reserved *reservation) takeEvictionRequest() bool {
	select {
	case <-reserved.evict:
		return true
	default:
		return false
	}
}
