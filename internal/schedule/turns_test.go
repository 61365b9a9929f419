package schedule

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// turnsPC is a scheduler whose PC has one slot for each model, and is responding to a request for m. The model other does not fit beside m.
type turnsPC struct {
	*Scheduler
	node *cluster.Node
}

func newTurnsPC(t *testing.T, others ...*cluster.Node) turnsPC {
	node := running(withGPU("self", 12e9), 10e9)
	node.Models = []cluster.Model{{Name: "m", Size: 9e9, Slots: 1}, {Name: "other", Size: 9e9, Slots: 1}}
	pc := turnsPC{Scheduler: scheduler(t, Default(), append(others, node)...), node: node}
	pc.Try(prompt(100), mains("nas")).Began()
	return pc
}

// leases returns how many of ten requests for a model go to the PC at once.
func (pc turnsPC) leases(model string, changes ...func(number int, r *cluster.Claim)) (count int) {
	for i := range 10 {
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

func TestAModelGetsOneRequestBeyondItsSlotsOnlyWhileALoadIsAwaited(t *testing.T) {
	pc := newTurnsPC(t)
	if got := pc.leases("m"); got != 0 {
		t.Errorf("got %d more leases for a model that is alone, want none", got)
	}
	if other, m := pc.leases("other"), pc.leases("m"); other != 2 || m != 1 {
		t.Errorf("got %d leases for the other model and then %d for the busy one, want 2 and 1", other, m)
	}
}

func TestALoadWithAHigherPriorityIsNotPassed(t *testing.T) {
	pc := newTurnsPC(t)
	pc.leases("other", withPriority(cluster.High))
	if got := pc.leases("m"); got != 0 {
		t.Errorf("got %d more leases for the busy model, want none", got)
	}
}

func TestVaryingTheOptionsDoesNotPassTheQueue(t *testing.T) {
	pc := newTurnsPC(t)
	if got := pc.leases("m", func(i int, r *cluster.Claim) { r.Runner = uint64(i + 1) }); got != 3 {
		t.Errorf("got %d more leases for ten different options, want 3", got)
	}
}

func TestAnEngineWhoseNodeBoundsNoTurnGetsOnlyItsSlots(t *testing.T) {
	pc := newTurnsPC(t)
	pc.node.Engine.Abilities = abilitytest.Of(cluster.OpenAI)
	if other, m := pc.leases("other"), pc.leases("m"); other > 1 || m > 0 {
		t.Errorf("got %d leases for the other model and then %d for the busy one, want at most 1 and 0", other, m)
	}
}

// withNAS returns a turnsPC beside a NAS, which takes so many seconds for a token of the other model. The PC takes 7 ms.
func withNAS(t *testing.T, tokenGap float64, isLoaded bool) turnsPC {
	nas := withGPU("nas", 0)
	nas.Models[0].Name = "other"
	if isLoaded {
		nas.Loaded = []cluster.Loaded{{Name: "other", Size: 10e9}}
	}

	pc := newTurnsPC(t, nas)
	engine := pc.engineState(pc.node.Main().ID())
	engine.memoryLimit = 17e9
	engine.statsOf("other:latest").speed = speed{tokenGap: 0.007, prefill: 0.001}
	slow := statsOn(pc.Scheduler, "nas", "other:latest")
	slow.speed = speed{tokenGap: tokenGap, prefill: 0.01}
	slow.onCPU = 1
	return pc
}

func TestAnEngineIsNoAlternativeIfItIsSlowerThanATurn(t *testing.T) {
	for name, tc := range map[string]struct {
		tokenGap float64
		isLoaded bool
		want     int
	}{
		"a slow one":                            {0.1, false, 2},
		"a slow one with the model loaded":      {0.1, true, 0},
		"a very slow one with the model loaded": {2, true, 2},
	} {
		if got := withNAS(t, tc.tokenGap, tc.isLoaded).leases("other"); got != tc.want {
			t.Errorf("beside %s: got %d leases on the PC, want %d", name, got, tc.want)
		}
	}
}
