package workloads

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

// schedulers has a real Scheduler for each engine, with heartbeats but without the rest of a node. That takes a small part of the
// CPU time of whole nodes. A broken response starts over.
type schedulers struct {
	*draw
	members []*member
	mu      sync.Mutex // keeps heartbeats in order
	nodes   []*cluster.Node
	tap     func(*cluster.Claim, *cluster.Lease) // sees each lease
	probes  atomic.Int64
}

type member struct {
	*schedule.Scheduler
	engine *engine
	node   cluster.Node // what never changes
	view   atomic.Pointer[cluster.View]
	busy   atomic.Int64
	entry  bool // clients use it; the others need no heartbeats
}

func newSchedulers(t *testing.T, d *draw, engines []*engine) *schedulers {
	s := &schedulers{draw: d, tap: func(*cluster.Claim, *cluster.Lease) {}}
	for i, e := range engines {
		m := &member{engine: e, node: d.node(i)}
		deps := schedule.Deps{View: m.view.Load, Busy: func(string) int { return int(m.busy.Load()) }}
		deps.Freed = func(to []cluster.NodeID) { time.AfterFunc(10*time.Millisecond, func() { s.heartbeat(m, to...) }) }
		deps.Measure, deps.Lifetime = s.measure, t.Context
		deps.Gauges = func(context.Context, string) (cluster.Gauges, error) { return e.gauges(), nil }
		var err error
		if m.Scheduler, err = schedule.New(schedule.Default(), schedule.DefaultQueue(), deps); err != nil {
			t.Fatal(err)
		}
		s.members = append(s.members, m)
	}
	s.members[0].entry = true
	for _, session := range d.sessions {
		for _, r := range session.requests {
			s.members[r.gateway].entry = true
		}
	}
	s.refresh()
	go periodic.Every(t.Context(), time.Second, s.refresh)
	return s
}

func (d *draw) node(i int) cluster.Node {
	n := cluster.Node{
		ID: cluster.NodeID(fmt.Sprint(i)), Name: fmt.Sprint(i), Condition: cluster.Alive, State: cluster.Active,
		Engine:    &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
		Room:      &cluster.Room{All: cluster.Memory{Total: 64e9, Free: 64e9}},
		OnBattery: d.machines[i].onBattery,
	}

	n.Engine.HasGauges = d.machines[i].hasGauges

	switch m := d.machines[i]; {
	case m.isElsewhere:
		n.Room = &cluster.Room{}
	case m.gpu && m.inContainer:
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
	case m.gpu:
		n.Room.Fast.Total = m.memory
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
		if !m.hidesUtilization {
			n.Accelerators[0].Busy = new(0)
		}
	}

	for _, m := range d.models {
		n.Models = append(n.Models, cluster.Model{Name: m.name, Size: m.size, Context: contextLength})
	}
	return n
}

// refresh gives all schedulers a new View if something has changed, and each other's heartbeats.
func (s *schedulers) refresh() {
	s.mu.Lock()
	nodes, changed := make([]*cluster.Node, len(s.members)), s.nodes == nil
	for i, m := range s.members {
		condition, loaded, queue := cluster.Alive, m.engine.loaded(), min(m.Length(), 1)
		if !m.engine.isOn() {
			condition = cluster.Dead
		}
		if s.nodes != nil {
			nodes[i] = s.nodes[i]
		}
		if m.engine.isElsewhere && m.engine.gpu && len(loaded) > 0 { // a loaded model shows the GPU
			m.node.Accelerators = []cluster.Accelerator{{Use: cluster.Used}}
		}
		old, spare := nodes[i], m.engine.host().Spare(&m.node)
		sameState := old != nil && old.Condition == condition && old.Queue == queue && old.Spare == spare
		if !sameState || !reflect.DeepEqual(old.Loaded, loaded) {
			n := m.node
			n.Condition, n.Loaded, n.Queue = condition, loaded, queue
			n.Spare = spare
			room := *n.Room
			n.Room, room.Fast.Free = &room, room.Fast.Total
			for _, l := range loaded {
				room.Fast.Free = max(room.Fast.Free-l.VRAM, 0)
			}
			nodes[i], changed = &n, true
		}
	}
	s.nodes = nodes
	for _, m := range s.members {
		if changed {
			m.view.Store(cluster.NewView(m.node.ID, time.Now(), nodes))
			m.Notify()
		}
	}
	s.mu.Unlock()
	for _, m := range s.members {
		s.heartbeat(m)
	}
}

func (s *schedulers) heartbeat(from *member, only ...cluster.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	slots := from.Slots()
	for _, to := range s.members {
		if to != from && to.entry && (only == nil || slices.Contains(only, to.node.ID)) {
			to.ApplyHeartbeat(from.node.ID, int(from.busy.Load()), slots)
		}
	}
}

func (s *schedulers) setPower(int, bool) { s.refresh() }

func (s *schedulers) ask(r *request) bool {
	entry := s.members[r.gateway]
	if !entry.engine.isOn() {
		entry = s.members[0]
	}
	claim := &cluster.Claim{
		Path: "/api/chat", Infers: true, Model: r.model.name, Canonical: r.model.name,
		Caller: r.caller, Prefix: r.prompt, PromptBytes: r.bytes(), Since: time.Now(),
	}
	for {
		lease, err := entry.Acquire(context.Background(), claim, nil)
		if err != nil {
			return false
		}
		s.tap(claim, lease)
		to := s.memberOf(lease.Target)
		if to == entry {
			return s.serve(to, r, lease)
		}
		time.Sleep(time.Millisecond)
		forwarded := *claim
		forwarded.Gateway, forwarded.Prefix, forwarded.Conversation = entry.node.ID, nil, 0
		if lease.WaitsInEngine && !lease.Trial {
			forwarded.Since = time.Time{}
		}
		theirs, slots := to.Admit(&forwarded, lease.Target, lease.Trial)
		if theirs != nil {
			s.tap(claim, theirs)
			return s.serve(to, r, theirs, lease)
		}
		lease.Done(cluster.Outcome{Result: cluster.Full, Slots: slots})
	}
}

// serve tells the leases only what a gateway would see of the response.
func (s *schedulers) serve(at *member, r *request, leases ...*cluster.Lease) bool {
	at.busy.Add(1)
	o := at.engine.serve(context.Background(), r, 1, func() {
		for _, lease := range leases {
			if !s.whole && lease.SlotTracker != nil {
				lease.Began()
			}
		}
	})
	at.busy.Add(-1)
	if s.whole {
		o.First, o.MeanGap = o.Total, 0
	}
	if s.openAI {
		o.Load, o.Prefill, o.Eval, o.Total, o.CachedTokens = 0, 0, 0, 0, 0
	}
	for _, lease := range leases {
		lease.Done(o)
	}
	return o.Result == cluster.Answered
}

func (s *schedulers) memberOf(t cluster.Target) *member {
	return s.members[slices.IndexFunc(s.members, func(m *member) bool { return m.node.ID == t.Node.ID })]
}

// measure serves a speed probe, which takes a slot and a place in the prompt cache like any request.
func (s *schedulers) measure(ctx context.Context, to cluster.Target, r *cluster.Request) cluster.Outcome {
	at, began := s.memberOf(to), time.Now()
	m := &s.models[slices.IndexFunc(s.models, func(m model) bool { return m.name == r.Model })]
	// This is the worst case of a connected program, in which the node cannot see Ollama's processes.
	probe := local.Probe{Model: r.Model, Loads: r.Loads, IsIdle: at.engine.isIdle(), MayBeLoading: at.engine.hasOtherClients}
	present := *to.Node
	present.Loaded = at.engine.loaded()
	if !probe.IsHarmless(present.Main()) {
		return cluster.Outcome{}
	}

	at.busy.Add(1)
	defer at.busy.Add(-1)
	if r.Loads {
		run := at.engine.use(ctx, m)
		if run == nil {
			return cluster.Outcome{}
		}
		at.engine.release(run)
		return cluster.Outcome{Result: cluster.Answered, First: time.Since(began)}
	}
	prompt := []cluster.Prefix{{Digest: uint64(s.probes.Add(1)) + 1, Bytes: r.PromptBytes}}
	return at.engine.serve(ctx, &request{model: m, prompt: prompt, output: r.MaxTokens}, 1, func() {})
}
