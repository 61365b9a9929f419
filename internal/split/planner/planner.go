// Package planner gathers what split.Choose needs for the plan of a model with this node as its head node, and chooses the head node
// of a model among the nodes that have it.
//
// It runs no engine and borrows no memory: split.Runner does that. Start reading at Plan, then ChooseHead.
package planner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/split"
)

// planTimeout is how long a caller waits for a plan.
const planTimeout = 10 * time.Second

// Deps is what a Planner needs of its node.
type Deps struct {
	Log   *slog.Logger
	Self  cluster.NodeID
	View  func() *cluster.View
	State func() *cluster.State
	Peers peercall.Caller
	Meter *split.Meter
	// Layout returns the sizes of the layers of a model that this node has.
	Layout func(digest string) (cluster.Layout, error)
	// Held returns how many bytes the split models of this node use now on each machine.
	Held func() map[cluster.NodeID]int64
	// Place commits a model's placement to the cluster's State.
	Place func(context.Context, cluster.Place) error
	// Variable returns a variable from the environment of this node's Ollama.
	Variable func(name string) string
	// Patched reports whether the llama.cpp that this node uses as a head node has Ollama's patches.
	Patched func() bool

	// Latest returns the last report of this machine, and Measure makes a new one.
	Latest  func() cluster.Machine
	Measure func(context.Context) cluster.Machine
	// MainMemory returns this machine's RAM as it is now.
	MainMemory func(context.Context) cluster.Memory
	// Counted applies the setting engine.memory to a report of this machine.
	Counted func(cluster.Machine) cluster.Machine
	// GPUs returns the GPUs that this machine's llama.cpp sees.
	GPUs func(context.Context) (gpus []cluster.GPU, known bool)
}

// Planner is safe for concurrent use.
type Planner struct{ deps Deps }

// New returns a Planner.
func New(deps Deps) *Planner { return &Planner{deps} }

// RegisterPeers adds the route that other members call.
func (p *Planner) RegisterPeers(mux *http.ServeMux) { mux.HandleFunc("POST "+splitPath, p.serveSplit) }

// Plan spreads a model of this node over its machine and those that lend memory, except without.
func (p *Planner) Plan(ctx context.Context, m cluster.Model, had map[cluster.NodeID]int64, without []cluster.NodeID) (split.Plan, error) {
	layout, err := p.deps.Layout(m.Digest)
	if err != nil {
		return split.Plan{}, err
	}
	machines := p.machines(ctx, had, without)
	p.deps.Meter.Fill(ctx, p.deps.View(), machines)
	window := cmp.Or(layout.Context, p.engineNumber("OLLAMA_CONTEXT_LENGTH"), split.DefaultContext)
	slots := max(1, p.engineNumber("OLLAMA_NUM_PARALLEL"))
	in := split.Input{Model: m.Name, Layout: layout, Context: window * slots, Head: p.deps.Self, Machines: machines}
	if err := m.Footprint.CannotSpread(m.Name); err != nil && !p.deps.Patched() {
		in.Unreadable = err
	}
	plan, err := split.Choose(in)
	plan.Context = window // of each response
	if err != nil && !errors.Is(err, split.ErrSlow) {
		return plan, err
	}
	head := machines[slices.IndexFunc(machines, func(m split.Machine) bool { return m.ID == p.deps.Self })] // each plan has its head node
	unmeasured := head.GPUs == 0 || head.GPUSpeed == 0
	if self := p.deps.View().SelfNode(); self.Accelerated() && unmeasured && plan.HeadLayers > 0 {
		plan.Text += "; the GPU of " + self.Name + " makes it faster"
	} else if err != nil { // better than nothing, once the model is split
		plan.Slow, plan.Text = true, fmt.Sprint(plan.Text, "; ", split.ErrSlow)
	}
	return plan, nil
}

// engineNumber returns a number from the environment of this node's Ollama, or 0.
func (p *Planner) engineNumber(variable string) int {
	number, err := strconv.Atoi(p.deps.Variable(variable))
	if err != nil {
		return 0
	}
	return max(number, 0)
}

// machines returns the machines that can compute a part of a model now.
func (p *Planner) machines(ctx context.Context, had map[cluster.NodeID]int64, without []cluster.NodeID) (machines []split.Machine) {
	for _, node := range p.deps.View().Nodes {
		switch {
		case node.Condition == cluster.Dead || node.State != cluster.Active || node.Leaving:
		case node.ID == p.deps.Self:
			machines = append(machines, p.asHead(ctx, node, had))
		case !slices.Contains(without, node.ID):
			machines = append(machines, split.LenderOf(node, had[node.ID]))
		}
	}
	return machines
}

// asHead returns this machine as the head node of a plan. The View may be half a minute old, and count an engine that has just ended.
func (p *Planner) asHead(ctx context.Context, self *cluster.Node, had map[cluster.NodeID]int64) split.Machine {
	node := *self
	now := p.deps.Latest()
	if len(had) > 0 { // otherwise avoid a measurement, which wakes the GPUs
		now = p.deps.Measure(ctx)
	}
	node.Machine = p.deps.Counted(now)
	head := split.MachineOf(&node)
	if now.Accelerated() { // llama.cpp's programs come together, so llama-server has the GPUs of ggml-rpc-server
		if gpus, known := p.deps.GPUs(ctx); known && len(gpus) == 0 {
			head.OnGPUs = 0
		}
	}
	own := now.VRAM()
	own.Free = min(own.Free, head.OnGPUs)
	main := p.deps.MainMemory(ctx)
	main.Free += had[p.deps.Self] - main.Total/20
	now.Memory, now.Room = main, &cluster.Room{All: cluster.Memory{Total: main.Total + own.Total, Free: main.Free + own.Free}}
	now = p.deps.Counted(now)
	head.Free = now.ForModels().All.Free
	return head
}
