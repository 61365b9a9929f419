package ordinary

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
	"github.com/ollamamax/ollamamax/internal/plan"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
	"github.com/ollamamax/ollamamax/internal/schedule"
	"github.com/ollamamax/ollamamax/internal/split"
)

// kindOfMachine is what must happen on one of the nine machines. Beside it stands a server with 64 GiB and no GPU.
type kindOfMachine struct {
	computer func() *machinetest.Computer
	holds    int64 // the bytes of a model that it pulls without a warning
	faster   bool  // than the server, for a model of 4 GB
	// whole says that a model of 42 GB stays on its accelerators, and spread that it has no room for that model at all.
	whole, spread bool
	slipped, lost string // parts of the remedies; "": it cannot happen there
}

var nine = []kindOfMachine{
	{computer: machinetest.WindowsPC, holds: 20e9, faster: true, slipped: "taskbar", lost: "nvidia-smi"},
	{computer: machinetest.TwoGPUs, holds: 45e9, faster: true, whole: true, slipped: "nvidia_uvm", lost: "nvidia-smi"},
	{computer: machinetest.GPUBesideRyzen, holds: 40e9, faster: true, slipped: "nvidia_uvm", lost: "nvidia-smi"},
	{computer: machinetest.Mac, holds: 45e9, faster: true, whole: true, slipped: "menu bar"},
	{computer: machinetest.StrixHalo, holds: 90e9, faster: true, whole: true, slipped: "systemctl", lost: "update its operating system"},
	{computer: machinetest.Spark, holds: 100e9, faster: true, whole: true, slipped: "systemctl", lost: "update its operating system"},
	{computer: machinetest.WindowsLaptop, holds: 18e9, faster: true, spread: true, slipped: "taskbar", lost: "taskbar"},
	{computer: machinetest.NAS, holds: 5e9, spread: true},
	{computer: machinetest.OldServer, holds: 50e9},
}

func TestTheNineMachines(t *testing.T) {
	if len(nine) != len(machinetest.Nine()) {
		t.Fatal("a machine has no row")
	}
	situations := map[string]func(*testing.T, kindOfMachine){
		"pull": pullOn, "placement": placeBeside, "choice": chooseBeside, "split": splitFrom,
		"a healthy day": liveWell, "a slipped model": slipOff, "a lost card": loseGPU,
	}
	for _, kind := range nine {
		for name, check := range situations {
			t.Run(kind.computer().Name+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { check(t, kind) })
			})
		}
	}
}

// nodeOn returns a node whose machine the real reader has measured.
func nodeOn(t *testing.T, c *machinetest.Computer) *cluster.Node {
	return &cluster.Node{
		ID: cluster.NodeID(c.Name), Name: c.Name, Condition: cluster.Alive, State: cluster.Active, Machine: c.Machine(t.Context()),
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: "0.40.4", Condition: cluster.EngineReady},
	}
}

// plainServer has a name that comes first, so that it wins all ties.
func plainServer(t *testing.T) *cluster.Node {
	return nodeOn(t, machinetest.New("a-server", "linux", "amd64", 64))
}

func viewOf(nodes ...*cluster.Node) *cluster.View {
	v := cluster.NewView(nodes[0].ID, time.Now(), nodes)
	v.Leader, v.Quorum = v.Self, true
	return v
}

// pulled returns what the leader decides when a user at the first node pulls one replica of a model.
func pulled(t *testing.T, size int64, nodes ...*cluster.Node) cluster.Placed {
	t.Helper()
	view, state := viewOf(nodes...), cluster.NewState()
	state.ClusterID = "home"
	leader := plan.New(plan.Deps{
		Self: view.Self, Config: func() placement.Config { return placement.Config{} },
		State: func() *cluster.State { return state }, View: func() *cluster.View { return view },
		Apply: func(_ context.Context, c cluster.Command) (err error) { state, err = state.Apply(c); return err },
	})
	place := cluster.Place{Model: "m", Digest: new(strings.Repeat("e", 64)), Replicas: new(cluster.Replicas(1))}
	placed, err := leader.Place(t.Context(), cluster.PlaceRequest{Place: place, Size: size, Manifest: view.Self})
	if err != nil {
		t.Fatalf("a model of %s: %v", cluster.FormatSize(size), err)
	}
	return placed
}

func pullOn(t *testing.T, kind kindOfMachine) {
	n := nodeOn(t, kind.computer())
	if placed := pulled(t, kind.holds, n); len(placed.Nodes) != 1 || len(placed.Warnings) > 0 {
		t.Errorf("a model that fits: %+v", placed)
	}
	if placed := pulled(t, 2*kind.holds, n); len(placed.Nodes) != 1 || len(placed.Warnings) == 0 {
		t.Errorf("a model that is too large must come with a warning: %+v", placed)
	}
}

func placeBeside(t *testing.T, kind kindOfMachine) {
	n, server := nodeOn(t, kind.computer()), plainServer(t)
	if got := pulled(t, 4e9, server, n).Nodes; slices.Contains(got, n.ID) != kind.faster {
		t.Errorf("the copy goes to %v", got)
	}
	if got := pulled(t, 25e9, server, n).Nodes; kind.spread && slices.Contains(got, n.ID) {
		t.Errorf("a model that fits only the server goes to %v", got)
	}
}

func chooseBeside(t *testing.T, kind kindOfMachine) {
	n, server := nodeOn(t, kind.computer()), plainServer(t)
	n.Models = []cluster.Model{{Name: "m:latest", Digest: "d", Size: 4e9}}
	server.Models = n.Models
	view := viewOf(server, n)
	s, err := schedule.New(schedule.Default(), schedule.DefaultQueue(), schedule.Deps{View: func() *cluster.View { return view }})
	if err != nil {
		t.Fatal(err)
	}
	times := map[string]time.Duration{}
	explained := s.Explain(&cluster.Claim{Model: "m", Path: "/api/chat", Infers: true, PromptBytes: 400, MaxTokens: 100})
	for _, c := range explained.Candidates {
		if times[c.Node], err = time.ParseDuration(c.Score); err != nil {
			t.Fatal(err)
		}
	}
	if faster := times[n.Name] < times[server.Name]; faster != kind.faster || faster && explained.Chosen != n.Name {
		t.Errorf("the first prompt goes to %s; expected are %v", explained.Chosen, times)
	}
}

func splitFrom(t *testing.T, kind kindOfMachine) {
	head, lender := nodeOn(t, kind.computer()), nodeOn(t, machinetest.New("lender", "linux", "amd64", 64))
	lender.Lends = &cluster.Lends{Total: 50e9, Free: 50e9, Version: "7.0.0"}
	layout := cluster.Layout{Rest: cluster.Layer{Weights: 1.2e9, Read: 0.9e9}, Width: 8192, Vocabulary: 128256}
	for range 80 {
		layout.Layers = append(layout.Layers, cluster.Layer{Weights: 0.5e9, Read: 0.5e9, PerToken: 4096})
	}
	head.Models = []cluster.Model{{Name: "big:latest", Digest: "d", Size: 41.2e9, Footprint: &cluster.Footprint{Weights: 41.2e9, PerToken: 80 * 4096}}}
	if got := split.Needed(viewOf(head, lender), cluster.NewState(), "big:latest"); got != kind.spread {
		t.Errorf("spread without being asked: %v", got)
	}
	machines := []split.Machine{split.MachineOf(head), split.LenderOf(lender, 0)}
	got, err := split.Choose(split.Input{Model: "big", Layout: layout, Head: head.ID, Machines: machines})
	if err != nil && !errors.Is(err, split.ErrSlow) || got.Whole != kind.whole || !got.Whole && len(got.Parts) == 0 {
		t.Errorf("asked to spread it: whole %v, %s: %v", got.Whole, got.Text, err)
	}
}

// onComputer is a patient whose machine the real reader measures.
type onComputer struct {
	*patient
	computer *machinetest.Computer
	onGPU    int64 // the bytes of its model that are on the accelerators when all is well
}

// startOn starts a patient with a user's own Ollama, which has a model of 4 GB loaded.
func startOn(t *testing.T, kind kindOfMachine) onComputer {
	p := onComputer{patient: newPatient(t), computer: kind.computer()}
	t.Cleanup(func() { p.shutdown() })
	p.node.Engine.Ours = false
	if kind.faster {
		p.onGPU = 4e9
	}
	p.runs(time.Minute, p.onGPU, 4096)
	return p
}

// runs lets time pass while the engine generates responses, with so many bytes of the model on the accelerators.
func (p onComputer) runs(d time.Duration, onGPU int64, context int) {
	e := *p.engine.Load()
	e.Loaded = []cluster.Loaded{{Name: "m", Digest: "d", Size: 4e9, VRAM: onGPU, ContextLength: context}}
	p.engine.Store(&e)
	p.computer.Load(e.Loaded...)
	write := p.writes(40)
	p.live(d, func() {
		if time.Now().Second()%30 == 0 {
			p.hardware.Store(new(p.computer.Machine(p.t.Context())))
		}
		write()
	})
}

// hasOnly fails the test unless the machine has one open incident, with that class and remedy. Without a remedy it must have none.
func (p onComputer) hasOnly(class cluster.FaultClass, remedy string) {
	p.t.Helper()
	all := p.found.Incidents()
	if remedy == "" {
		if len(all) > 0 || len(p.treated) > 0 {
			p.t.Errorf("a healthy machine has %+v, and got %v", all, p.treated)
		}
		return
	}
	all = slices.DeleteFunc(slices.Clone(all), func(i cluster.Incident) bool { return i.Ended != nil })
	if len(all) != 1 || all[0].Class != class || !strings.Contains(all[0].Advice, remedy) {
		p.t.Errorf("want %s with %q: %+v", class, remedy, all)
	}
}

// liveWell has what a day brings, with less time in between.
func liveWell(t *testing.T, kind kindOfMachine) {
	p := startOn(t, kind)
	p.runs(5*time.Minute, p.onGPU/3, 131072) // a longer context does not fit on the GPU
	p.runs(2*time.Minute, p.onGPU, 4096)
	p.hasOnly("", "")
}

func slipOff(t *testing.T, kind kindOfMachine) {
	p := startOn(t, kind)
	p.runs(2*time.Minute, 0, 4096)
	p.hasOnly(cluster.OffGPU, kind.slipped)
}

func loseGPU(t *testing.T, kind kindOfMachine) {
	p := startOn(t, kind)
	p.computer.LoseGPUs()
	if kind.lost != "" {
		p.onGPU = 0
	}
	p.runs(3*time.Minute, p.onGPU, 4096)
	if p.machine().Portable { // laptops switch their GPU off by themselves, so only the model on the CPU is a fault
		p.hasOnly(cluster.OffGPU, kind.lost)
	} else {
		p.hasOnly(cluster.GPULost, kind.lost)
	}
}
