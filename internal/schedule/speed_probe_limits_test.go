package schedule

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// failingLoads counts the background loads in 50 minutes of requests to "self". The tower is twice as fast, but every load fails there.
func failingLoads(t *testing.T, pinned ...string) (loads int) {
	synctest.Test(t, func(t *testing.T) {
		self, tower := slots(ready("self", "m"), 1), slots(ready("tower", "m"), 1)
		keepInVRAM(self, "m", time.Hour)
		tower.Room = &cluster.Room{All: cluster.Memory{Total: 64e9}, Fast: cluster.Memory{Total: 48e9, Free: 45e9}}
		tower.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
		tower.Spare = cluster.IsSpare
		tower.Loaded = nil
		for _, name := range pinned {
			tower.Loaded = append(tower.Loaded, cluster.Loaded{Name: name, Size: 1e9, VRAM: 1e9, ExpiresAt: time.Now().AddDate(9, 0, 0)})
		}
		view := cluster.NewView("self", time.Now(), []*cluster.Node{self, tower})
		s, err := New(Default(), DefaultQueue(), Deps{
			View:     func() *cluster.View { return view },
			Lifetime: t.Context,
			Measure: func(context.Context, cluster.Target, *cluster.Request) cluster.Outcome {
				loads++
				return cluster.Outcome{Result: cluster.Failed}
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		s.engineState(cluster.EngineID{Node: "self"}).statsOf("m:latest").speed = speed{tokenGap: 0.1, prefill: 0.001}
		known := s.engineState(cluster.EngineID{Node: "tower"}).statsOf("m:latest")
		known.speed, known.loadTime = speed{tokenGap: 0.05, prefill: 0.0005}, 40
		for range 300 {
			lease, err := s.Acquire(t.Context(), prompt(400), nil)
			if err == nil && lease.Detour != "" && lease.Node.ID == "tower" { // a client's load fails there too
				lease.Done(cluster.Outcome{})
				continue
			}
			if err != nil || (len(pinned) == 0 && lease.Node.ID != "self") {
				t.Fatalf("got %+v and %v, want the warm node", lease, err)
			}
			const gap = 100 * time.Millisecond
			time.Sleep(101 * gap)
			lease.Done(cluster.Outcome{
				Result: cluster.Answered, PromptTokens: 100, OutputTokens: 100,
				First: gap, Prefill: gap, Eval: 100 * gap, Total: 101 * gap, MeanGap: gap,
			})
		}
	})
	return loads
}

func TestABackgroundLoadThatFailsBacksOff(t *testing.T) {
	loads := failingLoads(t)
	if loads != 5 {
		t.Errorf("the tower got %d loads, want 5", loads)
	}
}

func TestABackgroundLoadGoesOnlyToAnEmptyEngine(t *testing.T) {
	loads := failingLoads(t, "a")
	if loads > 0 {
		t.Errorf("the tower got %d loads, each of which may evict a pinned model", loads)
	}
}

func TestABackgroundLoadGoesOnOnlyForARequestThatCanUseIt(t *testing.T) {
	for _, reloads := range []bool{false, true} {
		cancelled := false
		p := speedProbe{request: cluster.Request{Model: "m"}, cancel: func() { cancelled = true }}
		p.giveWay(&attempt{stats: &modelStats{name: "m:latest"}, loading: true, cold: reloads})
		if cancelled != reloads {
			t.Errorf("the request needs other options: %t, but the load was cancelled: %t", reloads, cancelled)
		}
	}
}

func TestASpeedProbeSparesTheCacheOfAnAgentThatWaitsForItsUser(t *testing.T) {
	now := time.Now()
	o := bid{warm: true, stats: &modelStats{home: &home{}}}
	for idle, want := range map[time.Duration]bool{time.Minute: false, 4 * time.Minute: false, 24 * time.Hour: true} {
		o.stats.home.residents = []*conversation{{}}
		c := o.stats.home.residents[0]
		c.turns, c.pause, c.idleSince = 1, 2, now.Add(-idle)
		if got := o.mayBeProbed(&bid{}, now); got != want {
			t.Errorf("after %v, mayBeProbed is %t", idle, got)
		}
	}
}

func TestAnInterruptedProbeLeavesTheNodeToAnExplorationThatIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unknown := loaded(ready("unknown", "m"), "m", 0)
		unknown.Spare = cluster.IsSpare
		s := scheduler(t, Default(), loaded(ready("self", "m"), "m", 0), unknown)
		s.Notify()
		time.Sleep(keepAlive) // so that the loaded model is nobody's
		var probes atomic.Int64
		s.deps.Lifetime = t.Context
		s.deps.Measure = func(context.Context, cluster.Target, *cluster.Request) cluster.Outcome {
			probes.Add(1)
			return cluster.Outcome{Result: cluster.Abandoned}
		}
		for i, want := range []cluster.NodeID{"self", "self", "self", "self", "self", "self", "self", "unknown"} {
			lease, err := s.Acquire(t.Context(), prompt(400), nil)
			if err != nil || lease.Node.ID != want {
				t.Fatalf("request %d went to %s (%v), want %s", i, lease.Name(), err, want)
			}
			time.Sleep(5 * time.Second)
			lease.Done(cluster.Outcome{Result: cluster.Answered, OutputTokens: 100, First: ms, MeanGap: 50 * ms})
		}
		if probes.Load() != 1 {
			t.Errorf("the node got %d probes, want 1", probes.Load())
		}
	})
}

func TestAllSpareNodesAreProbedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*cluster.Node{loaded(ready("self", "m"), "m", 0)}
		for _, name := range []cluster.NodeID{"u", "v", "w", "x", "y"} {
			spare := loaded(ready(name, "m"), "m", 0)
			spare.Spare = cluster.IsSpare
			nodes = append(nodes, spare)
		}
		s := scheduler(t, Default(), nodes...)
		s.Notify()
		time.Sleep(keepAlive) // so that the loaded models are nobody's

		var probes atomic.Int64
		s.deps.Lifetime = t.Context
		s.deps.Measure = func(ctx context.Context, _ cluster.Target, _ *cluster.Request) cluster.Outcome {
			probes.Add(1)
			<-ctx.Done()
			return cluster.Outcome{Result: cluster.Abandoned}
		}
		for _, n := range nodes {
			s.engineState(cluster.EngineID{Node: n.ID}).passedOver = unknownInterval
		}

		lease, err := s.Acquire(t.Context(), prompt(400), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer lease.Done(cluster.Outcome{})

		synctest.Wait()
		if got := probes.Load(); got != 5 {
			t.Errorf("got %d probes, want one on each of the 5 spare nodes", got)
		}
	})
}
