package schedule

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// swappingPC is a scheduler whose PC has one slot for each model, and is responding to a request for m. The model other does not fit beside m.
type swappingPC struct {
	*Scheduler
	node  *cluster.Node
	first *cluster.Lease
}

func newSwappingPC(t *testing.T, others ...*cluster.Node) swappingPC {
	node := running(withGPU("self", 12e9), 10e9)
	node.Models = []cluster.Model{{Name: "m", Size: 9e9, Slots: 1}, {Name: "other", Size: 9e9, Slots: 1}}
	pc := swappingPC{Scheduler: scheduler(t, Default(), append(others, node)...), node: node}
	pc.first = pc.Try(prompt(100), mains("nas"))
	pc.first.Began()
	return pc
}

// leases returns how many of 40 requests for a model go to the PC at once.
func (pc swappingPC) leases(model string, changes ...func(number int, r *cluster.Claim)) (count int) {
	for i := range 40 {
		r := from("job", i)
		r.Model = model
		for _, change := range changes {
			change(i, r)
		}
		if lease := pc.Try(r, nil); lease != nil && lease.Node.ID == "self" {
			count++
		}
	}
	return count
}

func withPriority(p cluster.Priority) func(int, *cluster.Claim) {
	return func(_ int, r *cluster.Claim) { r.Priority = p }
}

func TestOnlyTheRequestsThatAwaitASwapWaitInsideOllama(t *testing.T) {
	pc := newSwappingPC(t)
	if got := pc.leases("m"); got != 0 {
		t.Errorf("got %d more leases for a model that is alone, want none", got)
	}
	if other, m := pc.leases("other"), pc.leases("m"); other != maxPerSwap || m != maxPerSwap-1 {
		t.Errorf("got %d leases for the other model and then %d for the evicted one, want %d and %d", other, m, maxPerSwap, maxPerSwap-1)
	}
}

func TestAnEvictedModelsRequestsGatherUntilItsEarlierOnesHaveEnded(t *testing.T) {
	pc := newSwappingPC(t)
	pc.engineState(pc.node.Main().ID()).memoryLimit = 17e9
	pc.leases("other")
	if got := pc.leases("m"); got != 0 {
		t.Errorf("got %d leases while the earlier response runs, want none", got)
	}
	pc.first.Done(cluster.Outcome{})
	if got := pc.leases("m"); got != maxPerSwap {
		t.Errorf("got %d leases after it, want %d", got, maxPerSwap)
	}
}

func TestBackgroundJobsAwaitASwapInTheQueue(t *testing.T) {
	if got := newSwappingPC(t).leases("other", withPriority(cluster.Low)); got != 1 {
		t.Errorf("got %d leases for the other model, want 1", got)
	}
}

func TestVaryingTheOptionsDoesNotPassTheQueue(t *testing.T) {
	pc := newSwappingPC(t)
	if got := pc.leases("m", func(i int, r *cluster.Claim) { r.Runner = uint64(i + 1) }); got != 2*maxPerSwap-1 {
		t.Errorf("got %d more leases for different options, want %d", got, 2*maxPerSwap-1)
	}
}

func TestAnEngineThatOrdersNoLoadsGetsOnlyItsSlots(t *testing.T) {
	pc := newSwappingPC(t)
	pc.node.Engine.Abilities = abilitytest.Of(cluster.OpenAI)
	if other, m := pc.leases("other"), pc.leases("m"); other > 1 || m > 0 {
		t.Errorf("got %d leases for the other model and then %d for the busy one, want at most 1 and 0", other, m)
	}
}

// withNAS returns a swappingPC beside a NAS, which takes so many seconds for a token of the other model. The PC takes 7 ms.
func withNAS(t *testing.T, tokenGap float64, isLoaded bool) swappingPC {
	nas := withGPU("nas", 0)
	nas.Models[0].Name = "other"
	if isLoaded {
		nas.Loaded = []cluster.Loaded{{Name: "other", Size: 10e9}}
	}

	pc := newSwappingPC(t, nas)
	engine := pc.engineState(pc.node.Main().ID())
	engine.memoryLimit = 17e9
	engine.statsOf("other:latest").speed = speed{tokenGap: 0.007, prefill: 0.001}
	slow := statsOn(pc.Scheduler, "nas", "other:latest")
	slow.speed = speed{tokenGap: tokenGap, prefill: 0.01}
	slow.onCPU = 1
	return pc
}

func TestAnEngineIsNoAlternativeIfItIsSlowerThanASwap(t *testing.T) {
	for name, tc := range map[string]struct {
		tokenGap float64
		isLoaded bool
		want     bool
	}{
		"a slow one":                            {0.1, false, true},
		"a slow one with the model loaded":      {0.1, true, false},
		"a very slow one with the model loaded": {2, true, true},
	} {
		if got := withNAS(t, tc.tokenGap, tc.isLoaded).leases("other"); (got > 0) != tc.want {
			t.Errorf("beside %s: got %d leases on the PC, want some: %t", name, got, tc.want)
		}
	}
}
