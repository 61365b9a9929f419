package heal

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

var start = time.Date(2026, 12, 23, 12, 0, 0, 0, time.UTC)

// machines returns a cluster of healthy, idle machines that all hold the model m. The nodes have started their engines.
func machines(count int) []*cluster.Node {
	nodes := make([]*cluster.Node, count)
	for i := range nodes {
		nodes[i] = &cluster.Node{
			ID: cluster.NodeID(fmt.Sprint("node", i)), Name: fmt.Sprint("n", i), Condition: cluster.Alive, State: cluster.Active,
			Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady, Ours: true},
			Models: []cluster.Model{{Name: "m", Digest: "d"}},
		}
	}
	return nodes
}

func fault(class cluster.FaultClass, on *cluster.Node, at time.Time) cluster.Incident {
	return cluster.Incident{
		ID: string(class) + string(on.ID), Class: class, Severity: cluster.Warning, Since: start, Noticed: start, Confirmed: at,
		Machines: []cluster.Affected{{ID: on.ID, Name: on.Name}}, Models: []string{"m:latest"},
	}
}

// failing are the symptoms of a machine on which m fails.
var failing = []cluster.Symptom{{Class: cluster.ModelFails, Model: "m:latest", Cause: cluster.CauseOther}}

// course plays a fault that no remedy ends, and returns what was tried.
func course(class cluster.FaultClass, change func(n *cluster.Node)) (tried []cluster.RemedyKind) {
	nodes := machines(8)
	if class == cluster.ModelFails {
		nodes[0].Symptoms = failing
	}
	change(nodes[0])
	for at := start; at.Before(start.Add(3 * time.Hour)); at = at.Add(time.Second) {
		for _, t := range Next(Input{Now: at, View: cluster.NewView("node1", at, nodes), Incidents: []cluster.Incident{fault(class, nodes[0], at)}}) {
			tried = append(tried, t.Kind)
			sick := *nodes[0]
			sick.Remedies = append(slices.Clone(sick.Remedies), t.Remedy)
			nodes[0] = &sick
		}
	}
	return tried
}

// gpu gives a machine a GPU with some trouble.
func gpu(trouble cluster.Cause) func(*cluster.Node) {
	return func(n *cluster.Node) {
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Used, Cause: trouble}}
	}
}

func TestRemediesGoFromGentleToHarshAndThenItIsAUsersTurn(t *testing.T) {
	for _, c := range []struct {
		name   string
		class  cluster.FaultClass
		change func(*cluster.Node)
		want   []cluster.RemedyKind
	}{
		{
			"a model fell off its graphics card", cluster.OffGPU, func(*cluster.Node) {},
			[]cluster.RemedyKind{cluster.ReloadModel, cluster.ReloadModel, cluster.RestartEngine, cluster.RestartEngine},
		},
		{
			"a model that does not load", cluster.ModelFails, func(*cluster.Node) {},
			[]cluster.RemedyKind{cluster.CheckModel, cluster.FreeMemory, cluster.FreeMemory, cluster.RestartEngine, cluster.RestartEngine},
		},
		{
			"a model that is too large, beside one that somebody uses", cluster.ModelFails, func(n *cluster.Node) { n.Loaded = []cluster.Loaded{{Name: "other"}} },
			[]cluster.RemedyKind{cluster.CheckModel},
		},
		{
			"a loaded model that fails every prompt, beside one that works", cluster.ModelFails,
			func(n *cluster.Node) { n.Loaded = []cluster.Loaded{{Name: "m"}, {Name: "other"}} },
			[]cluster.RemedyKind{cluster.ReloadModel, cluster.ReloadModel, cluster.CheckModel},
		},
		{"a loaded model that has run out of memory", cluster.ModelFails, func(n *cluster.Node) {
			n.Loaded = []cluster.Loaded{{Name: "m"}}
			n.Symptoms = []cluster.Symptom{{Class: cluster.ModelFails, Model: "m:latest", Cause: cluster.CauseLacksMemory}}
		}, []cluster.RemedyKind{cluster.CheckModel}},
		{"a model that somebody has deleted since", cluster.ModelFails, func(n *cluster.Node) { n.Models = nil }, []cluster.RemedyKind{cluster.CheckModel}},
		{"a model fell off its graphics card, and others did not", cluster.OffGPU, func(n *cluster.Node) {
			n.Loaded, n.Symptoms = []cluster.Loaded{{Name: "m"}, {Name: "other"}}, []cluster.Symptom{{Class: cluster.OffGPU, Model: "m:latest"}}
		}, []cluster.RemedyKind{cluster.ReloadModel, cluster.ReloadModel}},
		{"a graphics card is gone, and a model runs on another one", cluster.GPULost, func(n *cluster.Node) { n.Loaded = []cluster.Loaded{{Name: "m"}} }, nil},
		{"all models fell off the graphics card", cluster.OffGPU, func(n *cluster.Node) {
			n.Loaded, n.Symptoms = []cluster.Loaded{{Name: "m"}}, []cluster.Symptom{{Class: cluster.OffGPU, Model: "m:latest"}}
		}, []cluster.RemedyKind{cluster.ReloadModel, cluster.ReloadModel, cluster.RestartEngine, cluster.RestartEngine}},
		{"a card is gone", cluster.GPULost, gpu(cluster.CauseGPUGone), []cluster.RemedyKind{cluster.RestartEngine, cluster.RestartEngine}},
		{"a new engine would get stuck in the driver", cluster.GPULost, gpu(cluster.CauseDriverHangs), nil},
		{"a model fell off its card after an update of the driver", cluster.OffGPU, gpu(cluster.CauseDriverUpdated), nil},
		{"a model does not load after an update of the driver", cluster.ModelFails, gpu(cluster.CauseDriverUpdated), []cluster.RemedyKind{cluster.CheckModel}},
		{"unloaded models would lose the card", cluster.OutOfMemory, gpu(cluster.CauseDriverUpdated), nil},
		{"a frozen engine has no card to lose", cluster.EngineFrozen, gpu(cluster.CauseDriverUpdated), []cluster.RemedyKind{cluster.RestartEngine, cluster.RestartEngine}},
		{"somebody else's engine is never restarted", cluster.OffGPU, func(n *cluster.Node) { n.Engine.Ours = false }, []cluster.RemedyKind{cluster.ReloadModel, cluster.ReloadModel}},
		{"a frozen engine with requests", cluster.EngineFrozen, func(n *cluster.Node) { n.Slots.Busy = 1 }, []cluster.RemedyKind{cluster.RestartEngine, cluster.RestartEngine}},
		{"an engine that works", cluster.OffGPU, func(n *cluster.Node) { n.Slots.Busy = 1 }, nil},
		{"a slow engine", cluster.Slow, func(*cluster.Node) {}, nil},
		{"a machine that somebody drained", cluster.OffGPU, func(n *cluster.Node) { n.State = cluster.Draining }, nil},
		{"an owner who wants no remedies", cluster.OffGPU, func(n *cluster.Node) { n.HandsOff = true }, nil},
		{"a dead machine", cluster.NodeDead, func(n *cluster.Node) { n.Condition = cluster.Dead }, nil},
	} {
		if got := course(c.class, c.change); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// Prompts avoid a model that fails, so no new evidence comes.
func TestAModelThatStillDoesNotLoadGetsTheNextRemedyAtOnce(t *testing.T) {
	nodes := machines(4)
	nodes[0].Symptoms = failing
	i := fault(cluster.ModelFails, nodes[0], start)
	i.Noticed = start.Add(-time.Minute)
	nodes[0].Remedies = []cluster.Remedy{{Incident: i.ID, Class: i.Class, Kind: cluster.CheckModel, At: start.Add(-2 * time.Minute)}, {Incident: i.ID, Class: i.Class, Kind: cluster.FreeMemory, At: start.Add(-time.Second)}}
	i.Since = start.Add(-time.Hour)
	next := func() []Treatment {
		return Next(Input{Now: start, View: cluster.NewView("node1", start, nodes), Incidents: []cluster.Incident{i}})
	}
	if got := next(); len(got) != 0 {
		t.Errorf("a remedy that may still help: %+v", got)
	}
	nodes[0].Remedies[1].Error = "the model does not load"
	if got := next(); len(got) != 1 || got[0].Kind != cluster.FreeMemory {
		t.Errorf("%+v", got)
	}
	i.Timeline = []cluster.IncidentEvent{{At: start.Add(-time.Minute), Text: "again"}} // it loads, and crashes with each prompt
	for range 2 {
		nodes[0].Remedies = append(nodes[0].Remedies, cluster.Remedy{Incident: i.ID, Class: i.Class, Kind: cluster.RestartEngine, At: start.Add(-5 * time.Minute)},
			cluster.Remedy{Incident: i.ID, Class: i.Class, Kind: cluster.FreeMemory, At: start.Add(-5 * time.Minute)})
	}
	if got := next(); len(got) != 0 {
		t.Errorf("everything was tried twice, and the engine is treated for ever: %+v", got)
	}
}

func TestTheLastMachineWithAModelDoesNotRest(t *testing.T) {
	nodes := machines(4)
	next := func() int {
		v := cluster.NewView("node1", start, nodes)
		return len(Next(Input{Now: start.Add(time.Hour), View: v, Incidents: []cluster.Incident{fault(cluster.Overheating, nodes[0], start.Add(time.Hour))}}))
	}
	if next() != 1 {
		t.Error("a hot machine gets no rest")
	}
	nodes[2].Queue = 1
	if next() != 0 {
		t.Error("a machine rests while people wait for a free one")
	}
	nodes[2].Queue = 0
	nodes[0].Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
	if next() != 0 {
		t.Error("processors must do the work of a graphics card, which takes people much longer")
	}
	nodes[0].Accelerators = nil
	nodes[0].Models = append(nodes[0].Models, cluster.Model{Name: "only-here"})
	if next() != 0 {
		t.Error("nobody can use a model while its only machine rests")
	}
}

func TestOnlyAGPUThatTheEngineUsesReplacesAnotherOne(t *testing.T) {
	with := func(use cluster.AcceleratorUse, size int64) cluster.Machine {
		return cluster.Machine{GPUs: []string{"any"}, Accelerators: []cluster.Accelerator{{Use: use}}, Room: &cluster.Room{Fast: cluster.Memory{Total: size}}}
	}
	older := cluster.Machine{GPUs: []string{cluster.AMD}}
	for name, tc := range map[string]struct {
		hot, other cluster.Machine
		loaded     []cluster.Loaded // on the other one
		spared     bool
	}{
		"a card that holds the model":             {hot: with(cluster.Used, 24e9), other: with(cluster.Expected, 12e9), spared: true},
		"built-in graphics that the engine skips": {hot: with(cluster.Used, 24e9), other: with(cluster.Unused, 0)},
		"a card that is too small":                {hot: with(cluster.Used, 24e9), other: with(cluster.Used, 2e9)},
		"an older node whose engine uses no card": {hot: with(cluster.Used, 24e9), other: older, loaded: []cluster.Loaded{{Name: "m", Size: 10e9}}},
		"the hot machine uses no card either":     {hot: with(cluster.Unused, 0), spared: true},
	} {
		nodes := machines(2)
		nodes[0].Machine, nodes[1].Machine, nodes[1].Loaded = tc.hot, tc.other, tc.loaded
		nodes[0].Models[0].Size = 9e9
		if got := CanBeSpared(cluster.NewView("node1", start, nodes), nodes[0], nil); got != tc.spared {
			t.Errorf("%s: spared: %v", name, got)
		}
	}
}

func TestAGPUReplacesAnotherOneIfItHoldsTheLoadedModel(t *testing.T) {
	withVRAM := func(size int64) cluster.Machine {
		return cluster.Machine{Accelerators: []cluster.Accelerator{{Use: cluster.Used}}, Room: &cluster.Room{Fast: cluster.Memory{Total: size}}}
	}
	for name, tc := range map[string]struct {
		footprint cluster.Footprint
		want      bool
	}{
		"the file fits, but not its KV cache":          {cluster.Footprint{Weights: 7e9, PerToken: 512 << 10}, false},
		"the file is too large, but much stays in RAM": {cluster.Footprint{Weights: 9.6e9, InRAM: 5.6e9, PerToken: 16 << 10}, true},
	} {
		nodes := machines(2)
		nodes[0].Machine = withVRAM(24e9)
		nodes[1].Machine = withVRAM(8e9)
		nodes[0].Models[0].Size = tc.footprint.Weights
		nodes[0].Models[0].Footprint = &tc.footprint
		if got := CanBeSpared(cluster.NewView("node1", start, nodes), nodes[0], nil); got != tc.want {
			t.Errorf("%s: CanBeSpared is %v, want %v", name, got, tc.want)
		}
	}
}

func TestAMachineThatIsAboutToFailRestsFirst(t *testing.T) {
	nodes := machines(4)
	predicted := fault(cluster.Failing, nodes[0], start.Add(time.Minute))
	predicted.Severity = cluster.Notice
	next := func() []Treatment {
		return Next(Input{Now: start.Add(time.Minute), View: cluster.NewView("node1", start, nodes), Incidents: []cluster.Incident{predicted}})
	}
	if got := next(); len(got) != 1 || got[0].Kind != cluster.Rest {
		t.Errorf("%+v", got)
	}
	for _, n := range nodes[1:] {
		n.Models = nil
	}
	if got := next(); len(got) != 0 {
		t.Errorf("the last machine with a model: %+v", got)
	}
}

// A part that comes over a slow network fills the lender's memory as steadily as a leak.
func TestALenderDoesNotRestWhileAModelIsSplit(t *testing.T) {
	nodes := machines(4)
	nodes[0].Lends = &cluster.Lends{Total: 12e9}
	predicted := fault(cluster.Failing, nodes[0], start.Add(time.Minute))
	next := func() []Treatment {
		return Next(Input{Now: start.Add(time.Minute), View: cluster.NewView("node1", start, nodes), Incidents: []cluster.Incident{predicted}})
	}
	if got := next(); len(got) != 1 {
		t.Errorf("without a split model: %+v", got)
	}
	nodes[1].Models = append(nodes[1].Models, cluster.Model{Name: "big", Spread: "about 6 tokens/s across n1 and n0"})
	if got := next(); len(got) != 0 {
		t.Errorf("with a split model: %+v", got)
	}
}

func TestARemedyThatNeverHelpsComesLast(t *testing.T) {
	nodes := machines(8)
	var past []cluster.Incident
	for i := range 6 { // reloading never helped, and a restart did
		began, ended := start.Add(time.Duration(i-10)*time.Hour), start.Add(time.Duration(i-10)*time.Hour+10*time.Minute)
		old := fault(cluster.OffGPU, nodes[0], ended)
		old.Since, old.Ended = began, &ended
		past = append(past, old)
		for j, kind := range []cluster.RemedyKind{cluster.ReloadModel, cluster.RestartEngine} {
			nodes[0].Remedies = append(nodes[0].Remedies, cluster.Remedy{Incident: old.ID, Class: old.Class, Kind: kind, At: began.Add(time.Duration(j+1) * 4 * time.Minute)})
		}
	}
	v := cluster.NewView("node1", start, nodes)
	lessons := Learn(v, past)
	if len(lessons) != 2 || lessons[0].Helped != 0 || lessons[0].Tried != 6 || lessons[1].Helped != 6 || lessons[1].Took != api.Duration(2*time.Minute) {
		t.Fatalf("learned %+v", lessons)
	}
	now := start.Add(time.Hour)
	next := Next(Input{Now: now, View: v, Incidents: append(past, fault(cluster.OffGPU, nodes[1], now))})
	if len(next) != 1 || next[0].Kind != cluster.RestartEngine {
		t.Errorf("tries %+v first", next)
	}
}

func TestAMachineThatLiesAboutItsRemediesTeachesLittle(t *testing.T) {
	nodes := machines(2)
	ended := start.Add(time.Hour)
	past := fault(cluster.OffGPU, nodes[0], ended)
	past.Ended = &ended
	for i := range 10_000 {
		nodes[0].Remedies = append(nodes[0].Remedies, cluster.Remedy{Incident: past.ID, Class: past.Class, Kind: cluster.ReloadModel, At: start.Add(time.Minute)},
			cluster.Remedy{Incident: past.ID, Class: cluster.FaultClass(fmt.Sprint("\x1b[2J", i)), Kind: "nonsense", At: start.Add(time.Minute)})
	}
	lessons := Learn(cluster.NewView("node1", ended, nodes), []cluster.Incident{past})
	if len(lessons) != 1 || lessons[0].Class != past.Class || lessons[0].Tried > maxKept {
		t.Errorf("%d lessons, such as %+v", len(lessons), lessons[0])
	}
}

// TestTheGuardHoldsWhateverIsWrong invents clusters with any number of faults.
func TestTheGuardHoldsWhateverIsWrong(t *testing.T) {
	acted := 0
	for seed := range uint64(5000) {
		r := rand.New(rand.NewPCG(seed, 0))
		nodes := machines(1 + r.IntN(20))
		now := start.Add(time.Hour)
		var incidents []cluster.Incident
		faulty, otherwise := map[cluster.NodeID]bool{}, map[cluster.NodeID]bool{} // otherwise: without those that only cannot load a model
		for _, n := range nodes {
			n.Slots.Busy = r.IntN(2)
			if r.IntN(3) == 0 {
				n.Models = append(n.Models, cluster.Model{Name: fmt.Sprint("m", r.IntN(4))})
			}
			for class := range remedies {
				if r.IntN(30) == 0 {
					incidents, faulty[n.ID] = append(incidents, fault(class, n, now)), true
					if class != cluster.ModelFails {
						otherwise[n.ID] = true
					}
				}
			}
		}
		treated := []cluster.NodeID{}
		if r.IntN(2) == 0 {
			treated = append(treated, nodes[0].ID)
		}
		next := Next(Input{Now: now, View: cluster.NewView(nodes[0].ID, now, nodes), Incidents: incidents, Treated: treated})
		acted += len(next)
		if len(next) > 0 && len(next)+len(treated) > max(1, len(nodes)/4) {
			t.Fatalf("seed %d: %d of %d machines are treated at once", seed, len(next)+len(treated), len(nodes))
		}
		for _, treatment := range next {
			sick := faulty
			if treatment.Class != cluster.ModelFails {
				sick = otherwise
			}
			if len(sick) > 1 && 3*len(sick) > len(nodes) {
				t.Fatalf("seed %d: %+v while %d of %d machines look ill", seed, treatment, len(sick), len(nodes))
			}
			i := slices.IndexFunc(nodes, func(n *cluster.Node) bool { return n.ID == treatment.Node })
			if !faulty[treatment.Node] || nodes[i].Slots.Busy > 0 && treatment.Class != cluster.EngineFrozen && treatment.Kind != cluster.CheckModel && treatment.Kind != cluster.Rest {
				t.Fatalf("seed %d: %+v harms a healthy or busy engine", seed, treatment)
			}
		}
	}
	if acted < 500 {
		t.Errorf("only %d remedies: this test proves little", acted)
	}
}

func TestAmongThreeMachinesAnOldFaultPreventsNoRepair(t *testing.T) {
	nodes := machines(3)
	now := start.Add(time.Minute)
	frozen := fault(cluster.EngineFrozen, nodes[0], now)
	for name, c := range map[string]struct {
		class cluster.FaultClass
		since time.Time
		want  int
	}{
		"both froze at the same time":  {cluster.EngineFrozen, start, 0},
		"a machine died with it":       {cluster.NodeDead, start.Add(-time.Minute), 0},
		"a disk is full":               {cluster.DiskFull, start, 1},
		"a machine is off since May":   {cluster.NodeDead, start.Add(-200 * 24 * time.Hour), 1},
		"another machine lacks memory": {cluster.ModelFails, start, 1},
	} {
		other := fault(c.class, nodes[1], now)
		other.Since = c.since
		other.Noticed = c.since
		if got := Next(Input{Now: now, View: cluster.NewView("node2", now, nodes), Incidents: []cluster.Incident{frozen, other}}); len(got) != c.want || c.want > 0 && got[0].Node != nodes[0].ID {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// An engine that freezes every few minutes is one incident that comes back.
func TestARemedyThatHelpedIsNoFailureIfTheFaultComesBack(t *testing.T) {
	nodes := machines(4)
	i := fault(cluster.EngineFrozen, nodes[0], start)
	for round := range 3 {
		at := start.Add(time.Duration(round) * 5 * time.Minute)
		if round > 0 {
			i.Timeline = append(i.Timeline, cluster.IncidentEvent{At: at, Text: "again"})
		}
		i.Noticed, i.Confirmed = at, at.Add(time.Minute)
		next := Next(Input{Now: at.Add(time.Minute), View: cluster.NewView("node1", at, nodes), Incidents: []cluster.Incident{i}})
		if len(next) != 1 || next[0].Kind != cluster.RestartEngine {
			t.Fatalf("round %d: %+v", round, next)
		}
		sick := *nodes[0]
		sick.Remedies = append(slices.Clone(sick.Remedies), next[0].Remedy)
		nodes[0] = &sick
		i.Timeline = append(i.Timeline, cluster.IncidentEvent{At: at.Add(2 * time.Minute), Text: "over"})
	}
	ended := start.Add(12 * time.Minute)
	i.Ended = &ended
	if l := Learn(cluster.NewView("node1", ended, nodes), []cluster.Incident{i}); len(l) != 1 || l[0].Tried != 3 || l[0].Helped != 3 || l[0].Took != api.Duration(time.Minute) {
		t.Errorf("learned %+v", l)
	}
}

func TestOnlyTheCauseSaysThatAModelLacksMemory(t *testing.T) {
	now := start.Add(time.Hour)
	for cause, want := range map[cluster.Cause]int{cluster.CauseOther: 1, cluster.CauseLacksMemory: 0} {
		nodes := machines(4)
		n := nodes[0]
		model := cluster.CanonicalModel(n.Models[0].Name)
		i := fault(cluster.ModelFails, n, now)
		i.Models = []string{model}
		i.Timeline = append(i.Timeline, cluster.IncidentEvent{At: start, Text: n.Name + ": 2.0 GB of memory are free, which is unusual"})
		n.Symptoms = []cluster.Symptom{{Class: cluster.ModelFails, Model: model, Cause: cause}}
		n.Remedies = []cluster.Remedy{{Incident: i.ID, Class: i.Class, Kind: cluster.CheckModel, At: start.Add(time.Minute)}}
		if got := Next(Input{Now: now, View: cluster.NewView("node1", now, nodes), Incidents: []cluster.Incident{i}}); len(got) != want {
			t.Errorf("%s: the remedies are %+v, want %d", cause, got, want)
		}
	}
}
