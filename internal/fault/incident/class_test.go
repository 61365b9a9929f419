package incident

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// faults has a function for each class. It makes the fault happen to the victims, with what it brings with it, and lets time pass.
var faults = map[cluster.FaultClass]func(w *world, r *rand.Rand, victims []*cluster.Node){
	cluster.NodeDead: func(w *world, r *rand.Rand, v []*cluster.Node) {
		if r.IntN(2) == 0 { // its engine goes first
			symptom(v[0], cluster.EngineCrashed, "")
			w.pass(time.Duration(r.IntN(90)) * time.Second)
		}
		for _, n := range w.nodes { // the others have not noticed yet
			n.PeerAddrs = map[cluster.NodeID][]string{v[0].ID: {"x"}}
		}
		w.dies(v[0].Name)
		w.pass(time.Duration(r.IntN(4)) * time.Second)
		for _, n := range w.nodes {
			n.PeerAddrs = nil
		}
	},
	cluster.Partition: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for _, n := range v[:2+r.IntN(2)] {
			w.dies(n.Name)
			w.pass(time.Duration(r.IntN(3)) * time.Second)
		}
		w.quorum = r.IntN(2) == 0
	},
	cluster.EngineCrashed: func(w *world, r *rand.Rand, v []*cluster.Node) {
		v[0].Engine.Condition, v[0].Engine.Why = cluster.EngineDown, "connection refused"
		if r.IntN(2) == 0 { // a peer of an older version tells no symptoms
			symptom(v[0], cluster.EngineCrashed, "")
			symptom(v[0], cluster.ModelFails, "shared")
		}
	},
	cluster.AddedEngineDown: func(w *world, r *rand.Rand, v []*cluster.Node) { addEngine(v[0], cluster.EngineDown) },
	cluster.EngineFrozen: func(w *world, r *rand.Rand, v []*cluster.Node) {
		v[0].Engine.Condition = cluster.EngineSilent
		symptom(v[0], cluster.EngineFrozen, "")
		pace(v[0], 10)
	},
	cluster.EngineStuck: func(w *world, r *rand.Rand, v []*cluster.Node) { symptom(v[0], cluster.EngineStuck, "shared") },
	cluster.GPULost: func(w *world, r *rand.Rand, v []*cluster.Node) {
		pace(v[0], 4)
		w.pass(time.Duration(r.IntN(20)) * time.Second)
		symptom(v[0], cluster.OffGPU, "shared")
		symptom(v[0], cluster.OffGPU, "of-"+v[0].Name)
		w.pass(time.Duration(r.IntN(20)) * time.Second)
		symptom(v[0], cluster.GPULost, "")
	},
	cluster.OffGPU: func(w *world, r *rand.Rand, v []*cluster.Node) {
		symptom(v[0], cluster.OffGPU, "shared")
		pace(v[0], 4)
	},
	cluster.Slow: func(w *world, r *rand.Rand, v []*cluster.Node) { pace(v[0], 12+r.Float64()*8) },
	cluster.ModelFails: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for _, n := range v[:1+r.IntN(3)] { // it is too large everywhere
			symptom(n, cluster.ModelFails, "shared")
			w.pass(time.Duration(r.IntN(30)) * time.Second)
		}
	},
	cluster.GarbageOutput: func(w *world, r *rand.Rand, v []*cluster.Node) {
		v[0].Symptoms = []cluster.Symptom{{Class: cluster.GarbageOutput, Model: "shared", Cause: cluster.CauseWorksElsewhere}}
		symptom(v[1], cluster.GarbageOutput, "of-"+v[1].Name) // this model may be the cause itself
	},
	cluster.OutOfMemory: func(w *world, r *rand.Rand, v []*cluster.Node) {
		pace(v[0], 10)
		w.pass(time.Duration(r.IntN(20)) * time.Second)
		symptom(v[0], cluster.OutOfMemory, "")
		symptom(v[0], cluster.EngineCrashed, "") // killed by the system
		symptom(v[0], cluster.ModelFails, "shared")
	},
	cluster.DiskFull: func(w *world, r *rand.Rand, v []*cluster.Node) {
		symptom(v[0], cluster.DiskFull, "")
		symptom(v[0], cluster.ModelFails, "shared")
	},
	cluster.DiskFailing: func(w *world, r *rand.Rand, v []*cluster.Node) {
		symptom(v[0], cluster.ModelFails, "shared")
		w.pass(time.Duration(r.IntN(20)) * time.Second)
		symptom(v[0], cluster.DiskFailing, "")
	},
	cluster.Overheating: func(w *world, r *rand.Rand, v []*cluster.Node) {
		pace(v[0], 15)
		w.pass(time.Duration(r.IntN(60)) * time.Second)
		symptom(v[0], cluster.Overheating, "")
	},
	cluster.ReplicaMissing: func(w *world, r *rand.Rand, v []*cluster.Node) {
		if r.IntN(2) == 0 {
			w.missing = []string{"shared"}
		} else {
			for _, n := range w.nodes {
				n.Models = n.Models[1:]
			}
		}
		w.pass(20 * time.Minute)
	},
	cluster.ReplicaVanished: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for _, n := range w.nodes {
			n.Models = n.Models[1:]
		}
		v[0].Deletions = []cluster.Deletion{{Name: "shared:latest", Kind: cluster.InDoubt}}
	},
	cluster.OutOfSync: func(w *world, r *rand.Rand, v []*cluster.Node) { v[0].Apart = "it has no state" },
	cluster.PromptTruncated: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for _, n := range v[:1+r.IntN(3)] { // each has its own clients
			symptom(n, cluster.PromptTruncated, "shared")
			symptom(n, cluster.PromptTruncated, "of-"+n.Name)
		}
	},
	cluster.PullFailed: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for _, n := range v[:1+r.IntN(3)] { // each was asked for the pull
			symptom(n, cluster.PullFailed, "shared")
		}
	},
	cluster.UpdateFailed: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for _, n := range v[:1+r.IntN(3)] { // each was asked for the update
			symptom(n, cluster.UpdateFailed, "shared")
		}
	},
	cluster.ModelsLost:      func(w *world, r *rand.Rand, v []*cluster.Node) { symptom(v[0], cluster.ModelsLost, "") },
	cluster.OriginalChanged: func(w *world, r *rand.Rand, v []*cluster.Node) { v[0].Models[0].Damaged = true },
	cluster.QuorumAtRisk:    func(w *world, r *rand.Rand, v []*cluster.Node) { w.quorum = false },
	cluster.Overload: func(w *world, r *rand.Rand, v []*cluster.Node) {
		for i := range 2 + r.IntN(20) {
			w.waiting = append(w.waiting, Waiting{"shared", fmt.Sprint("caller ", i), 15 * time.Minute})
		}
	},
}

func symptom(n *cluster.Node, class cluster.FaultClass, model string) {
	n.Symptoms = append(n.Symptoms, cluster.Symptom{Class: class, Model: model, Text: "evidence"})
}

func pace(n *cluster.Node, now float64) {
	n.Paces = []cluster.Pace{{Model: "shared:latest", Now: now, Usual: 40}}
}

// TestEachFaultIsOneIncidentOfItsClass injects faults into clusters that also have ordinary troubles.
func TestEachFaultIsOneIncidentOfItsClass(t *testing.T) {
	t.Parallel()
	const each = 6
	random := rand.New(rand.NewPCG(1, 1))
	right, named, several := map[cluster.FaultClass]float64{}, map[cluster.FaultClass]float64{}, 0
	for _, class := range slices.Sorted(maps.Keys(faults)) {
		for range each {
			names := []string{"self", "b", "c", "d", "e", "laptop", "off", "paused"}[:5+random.IntN(4)]
			w := newWorld(names...)
			for _, n := range w.nodes {
				pace(n, 36+random.Float64()*8)
			}
			for _, n := range w.nodes[5:] {
				switch n.Name {
				case "laptop":
					n.Portable, n.Intermittent = true, true
					w.dies("laptop")
				case "off":
					w.stops("off")
				case "paused":
					n.State = cluster.Drained
				}
			}
			w.pass(10 * time.Second)
			victims := slices.Clone(w.nodes[1:5])
			random.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
			faults[class](w, random, victims)
			w.pass(2 * time.Minute)
			settled := w.changes
			if w.pass(time.Minute); w.changes != settled {
				t.Errorf("%s: the incident changes all the time: %+v", class, w.book.list())
			}
			var open []cluster.Incident
			for _, i := range w.book.list() {
				if i.Severity != cluster.Notice || i.Class == cluster.ReplicaVanished {
					open = append(open, i)
				}
			}
			if len(open) != 1 {
				several++
				t.Logf("%s is %d incidents: %s", class, len(open), w.open())
			}
			if len(open) > 0 {
				named[open[0].Class]++
				if open[0].Class == class {
					right[class]++
				}
			}
		}
	}
	sum := 0.0
	for class := range faults {
		f1 := 2 * right[class] / (each + named[class])
		if sum += f1; f1 < 0.95 {
			t.Logf("%s: F1 %.2f", class, f1)
		}
	}
	classes := len(vocabulary) - 2 // cluster.Failing and cluster.NowIntermittent are only notices
	if macro := sum / float64(len(faults)); macro < 0.97 || several > 0 || len(faults) != classes {
		t.Errorf("macro F1 %.3f, %d faults are not one incident, %d classes of %d", macro, several, len(faults), classes)
	} else {
		t.Logf("macro F1 %.3f over %d faults", macro, each*len(faults))
	}
}

func TestAFaultThatIsPredictedIsOnlyANotice(t *testing.T) {
	w := newWorld("self", "b", "c")
	symptom(w.node("b"), cluster.Failing, "")
	w.pass(time.Minute)
	if list := w.book.list(); len(list) != 1 || list[0].Class != cluster.Failing || list[0].Severity != cluster.Notice {
		t.Errorf("%+v", list)
	}
	symptom(w.node("b"), cluster.Overheating, "")
	w.pass(time.Minute)
	if list := w.book.list(); len(list) != 1 || list[0].Class != cluster.Overheating || list[0].Severity != cluster.Warning {
		t.Errorf("when it has come: %+v", list)
	}
}

func TestAnEngineThatOllamaMaxStartedHasNoService(t *testing.T) {
	w := newWorld("self", "b")
	w.node("b").Engine.Ours = true
	symptom(w.node("b"), cluster.EngineFrozen, "")
	w.pass(10 * time.Second)
	if text := w.book.list()[0].Advice; !strings.Contains(text, "restart OllamaMax on b") || strings.Contains(text, "systemctl") {
		t.Error(text)
	}
}

func TestAnEngineThatRunsAgainIsNotCalledOff(t *testing.T) {
	w := newWorld("self", "b")
	b := w.node("b")
	symptom(b, cluster.EngineCrashed, "")
	b.Engine.Condition = cluster.EngineDown
	w.pass(10 * time.Second)
	off := w.book.list()[0].What
	b.Engine.Condition = cluster.EngineReady
	w.pass(time.Second)
	if back := w.book.list()[0].What; off != "Ollama on b is not running" || back != "Ollama on b exited and is running again" {
		t.Errorf("%q, then %q", off, back)
	}
}

func TestAModelThatNobodyCanUseIsNamed(t *testing.T) {
	for class, model := range map[cluster.FaultClass]string{cluster.EngineCrashed: "", cluster.EngineFrozen: "", cluster.ModelFails: "of-b", cluster.NodeDead: ""} {
		w := newWorld("self", "b", "c")
		if class == cluster.NodeDead {
			w.dies("b")
		} else {
			symptom(w.node("b"), class, model)
			w.node("b").Engine.Condition = map[cluster.FaultClass]cluster.EngineCondition{cluster.EngineCrashed: cluster.EngineDown, cluster.EngineFrozen: cluster.EngineSilent, cluster.ModelFails: cluster.EngineReady}[class]
		}
		w.pass(15 * time.Second)
		if text := w.book.list()[0].Cluster; !strings.HasPrefix(text, "Requests for of-b fail") {
			t.Errorf("%s: %s", class, text)
		}
	}
	w := newWorld("self", "b")
	symptom(w.node("b"), cluster.ModelFails, "shared")
	if w.pass(15 * time.Second); !strings.Contains(w.book.list()[0].Cluster, "other nodes that have it") {
		t.Errorf("a model that another machine has: %+v", w.book.list()[0])
	}
	symptom(w.node("self"), cluster.ModelFails, "shared")
	if w.pass(15 * time.Second); !strings.HasPrefix(w.book.list()[0].Cluster, "Requests for shared fail") {
		t.Errorf("a model that fails everywhere: %+v", w.book.list()[0])
	}
}

// A node that an incident names counts as faulty, and several of them would suspend self-healing.
func TestTruncatedPromptsAreOneFaultOfNoMachine(t *testing.T) {
	w := newWorld("self", "b", "c")
	symptom(w.node("b"), cluster.PromptTruncated, "shared")
	symptom(w.node("c"), cluster.PromptTruncated, "of-c")
	w.pass(time.Minute)
	all := w.book.list()
	if len(all) != 1 || len(all[0].Machines) > 0 || all[0].What != "Prompts for shared and of-c did not fit, and were truncated or refused" {
		t.Fatalf("%+v", all)
	}
	if !strings.Contains(all[0].Advice, "ollamamax explain") {
		t.Error(all[0].Advice)
	}
}
