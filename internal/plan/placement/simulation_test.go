package placement_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

const (
	lag     = 3 // seconds until every node's View shows a change
	reserve = 5 * gb
)

// job is a running action.
type job struct {
	placement.Action
	ends int // step
}

// world simulates a cluster that carries out its plans. A step is a second.
type world struct {
	t       *testing.T
	r       *rand.Rand
	step    int
	nodes   []*cluster.Node
	history [][]*cluster.Node // the nodes after each step
	state   *cluster.State
	since   int // step at which the leader began to lead
	running []job
	done    map[int][]placement.Action // by the step until which they count as running
	failed  map[int][]placement.Action // by the step of their retry
	calm    bool                       // nothing fails or changes any more
	count   map[string]int             // how often each action was planned while calm
	models  int
}

func digestOf(model, version int) string { return fmt.Sprintf("%032d%032d", model, version) }
func nameOf(model int) string            { return fmt.Sprintf("m%d:latest", model) }

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, r: rand.New(rand.NewPCG(seed, 1)), state: cluster.NewState(), done: map[int][]placement.Action{}, failed: map[int][]placement.Action{}, count: map[string]int{}}
	models := 1 + w.r.IntN(6)
	w.models = models
	for i := range 1 + w.r.IntN(9) {
		total := int64(8<<w.r.IntN(4)) * gb
		n := node(fmt.Sprint("n", i), memory(total, total*9/10), disk(int64(w.r.IntN(300))*gb), slots(max(0, w.r.IntN(6)-3), w.r.IntN(5)))
		for _, k := range []string{"zone", "rack", "host", "gpu"} {
			if w.r.IntN(2) == 0 {
				n.Labels[k] = fmt.Sprint(w.r.IntN(3))
			}
		}
		switch w.r.IntN(12) {
		case 0:
			n.Engine = nil
		case 1:
			abilitytest.SetKind(n.Engine, cluster.LlamaServer)
		case 2, 3:
			ownLlama(n)
		}
		n.ManualModels = w.r.IntN(8) == 0
		for m := range models {
			if ollama(n) && w.r.IntN(3) == 0 {
				w.give(n, m, digestOf(m, w.r.IntN(2)))
				got := &n.Models[len(n.Models)-1]
				got.Placed = w.r.IntN(3) > 0 && !n.ManualModels
			}
		}
		w.nodes = append(w.nodes, n)
	}
	for m := range models {
		w.place(m)
	}
	return w
}

func ollama(n *cluster.Node) bool { return n.Engine != nil && n.Engine.Kind == cluster.Ollama }
func ready(n *cluster.Node) bool {
	return (ollama(n) || n.Engine != nil && n.Engine.Folder) && n.Condition == cluster.Alive && n.Engine.Condition == cluster.EngineReady
}

// takes reports whether the node can fetch a model: it is ready, or its llama-server waits for the first model.
func takes(n *cluster.Node) bool {
	return ready(n) || n.Engine != nil && n.Engine.Folder && n.Condition == cluster.Alive && n.Engine.Condition == cluster.EngineStarting && len(n.Models) == 0
}

func sizeOf(model int) int64 { return int64(1+model*5) * gb }

func (w *world) give(n *cluster.Node, model int, digest string) {
	before, hadModel := n.Model(nameOf(model))
	w.take(n, nameOf(model))
	named(nameOf(model), digest, sizeOf(model))(n)
	if got := &n.Models[len(n.Models)-1]; !ollama(n) {
		got.Digest, got.Weights, got.Footprint = "", digest, nil
	}
	n.Models[len(n.Models)-1].ModifiedAt = now.Add(time.Duration(w.step) * time.Second)
	n.Models[len(n.Models)-1].Placed = before.Placed || !hadModel
	n.DiskFree = max(1, n.DiskFree-sizeOf(model))
}

func (w *world) take(n *cluster.Node, name string) {
	for i, m := range n.Models {
		if m.Name == name {
			n.DiskFree += m.Size
			n.Models = slices.Delete(n.Models, i, i+1)
			w.unload(n, name)
			return
		}
	}
}

func (w *world) load(n *cluster.Node, name, digest string, size int64) {
	w.unload(n, name)
	n.Loaded = append(n.Loaded, cluster.Loaded{Name: name, Digest: digest, VRAM: size, ExpiresAt: now.Add(1000 * time.Hour)})
	n.Memory.Free -= size
}

func (w *world) unload(n *cluster.Node, name string) {
	for i, l := range n.Loaded {
		if l.Name == name {
			n.Memory.Free += l.VRAM
			n.Loaded = slices.Delete(n.Loaded, i, i+1)
			return
		}
	}
}

func (w *world) place(m int) {
	v := cluster.Desired{Name: nameOf(m), Digest: digestOf(m, w.r.IntN(2)), Replicas: cluster.Replicas(1 + w.r.IntN(4)), Pin: w.r.IntN(6) == 0, Preload: w.r.IntN(4) == 0}
	switch w.r.IntN(8) {
	case 0:
		v.Replicas = cluster.EveryNode
	case 1:
		v.Labels = map[string]string{"gpu": "1"}
	case 2:
		for _, n := range w.nodes {
			if w.r.IntN(2) == 0 {
				v.Nodes = append(v.Nodes, n.ID)
			}
		}
		v.Replicas = max(1, min(v.Replicas, cluster.Replicas(len(v.Nodes))))
	case 3:
		at := now.Add(time.Duration(w.step) * time.Second)
		v = cluster.Desired{Name: v.Name, Replicas: 1, Deleted: &at}
	case 4:
		delete(w.state.Models, nameOf(m))
		return
	}

	// An update may replace some of the originals.
	for _, n := range w.nodes {
		if held, has := n.Model(v.Name); has && !held.Placed && w.r.IntN(2) == 0 {
			v.Replaces = append(v.Replaces, cluster.ConsentTo(n.ID, held))
		}
	}
	w.state.Models[nameOf(m)] = v
}

// trouble makes one random change to the cluster.
func (w *world) trouble() {
	n := w.nodes[w.r.IntN(len(w.nodes))]
	switch w.r.IntN(15) {
	case 0, 1:
		n.Condition = cluster.Dead
	case 2:
		n.Condition = cluster.Suspect
	case 3, 4, 5:
		n.Condition = cluster.Alive
	case 6:
		n.State = []cluster.ServiceState{cluster.Active, cluster.Active, cluster.Draining, cluster.Drained}[w.r.IntN(4)]
	case 7:
		if n.Engine != nil {
			n.Engine.Condition = []cluster.EngineCondition{cluster.EngineReady, cluster.EngineDown, cluster.EngineStarting}[w.r.IntN(3)]
		}
	case 8:
		n.Unavailable = []string{"", "night"}[w.r.IntN(2)]
	case 9:
		w.place(w.r.IntN(w.models))
	case 10:
		w.pullOn(n, w.r.IntN(w.models))
	case 12, 13: // clients use all models of the node
		for _, m := range n.Models {
			if _, is := n.LoadedModel(m.Name); !is && ready(n) && m.Size < n.Memory.Free {
				w.load(n, m.Name, m.Digest, m.Size)
			}
		}
	case 14:
		n.Slots.Busy = max(0, w.r.IntN(6)-3)
	case 11: // a new leader, which does not know the running actions; they end soon
		for i := range w.running {
			w.running[i].ends = min(w.running[i].ends, w.step+1)
		}
		for w.advance(); len(w.running) > 0; w.advance() {
		}
		w.since, w.done, w.failed = w.step, map[int][]placement.Action{}, map[int][]placement.Action{}
	}
}

// pullOn has a user pull the desired version of a model on a node, unless a step for it is under way there.
func (w *world) pullOn(n *cluster.Node, model int) {
	name := nameOf(model)
	digest := w.state.Models[name].Digest
	isBusy := slices.ContainsFunc(w.running, func(j job) bool { return j.Node == n.ID && j.Name == name })
	if digest == "" || isBusy || !ollama(n) || !ready(n) {
		return
	}

	w.give(n, model, digest)
	n.Models[len(n.Models)-1].Placed = false
}

// advance simulates one second.
func (w *world) advance() {
	w.step++
	var snapshot []*cluster.Node
	for _, n := range w.nodes {
		c := *n
		c.Models, c.Loaded, c.Fetches = slices.Clone(n.Models), slices.Clone(n.Loaded), nil
		for _, j := range w.running {
			if j.Kind == placement.Fetch && j.Node == n.ID {
				c.Fetches = append(c.Fetches, cluster.Fetch{Name: j.Name, Digest: j.Digest})
			}
		}
		snapshot = append(snapshot, &c)
	}
	w.history = append(w.history, snapshot)
	w.running = slices.DeleteFunc(w.running, func(j job) bool {
		if j.ends > w.step {
			return false
		}
		n := w.nodes[slices.IndexFunc(w.nodes, func(n *cluster.Node) bool { return n.ID == j.Node })]
		if !ready(n) && !(j.Kind == placement.Fetch && takes(n)) || !w.calm && w.r.IntN(8) == 0 {
			w.failed[w.step+5] = append(w.failed[w.step+5], j.Action)
			return true
		}
		var model int
		fmt.Sscanf(j.Name, "m%d", &model)
		switch j.Kind {
		case placement.Fetch:
			w.give(n, model, j.Digest)
		case placement.Remove:
			w.take(n, j.Name)
		case placement.Load:
			w.load(n, j.Name, j.Digest, sizeOf(model))
		}
		w.done[w.step+lag] = append(w.done[w.step+lag], j.Action)
		return true
	})
}

// view is the leader's View. Conditions are current, all else may be some steps old.
func (w *world) view() *cluster.View {
	late := 0
	if !w.calm {
		late = w.r.IntN(lag)
	}
	var nodes []*cluster.Node
	for i, n := range w.nodes {
		c := *n
		if at := len(w.history) - 1 - late; at >= 0 {
			c = *w.history[at][i]
			c.Condition, c.State, c.Unavailable, c.Engine = n.Condition, n.State, n.Unavailable, n.Engine
		}
		nodes = append(nodes, &c)
	}
	return cluster.NewView("n0", now, nodes)
}

func (w *world) tick() []placement.Action {
	w.advance()
	in := placement.Input{View: w.view(), State: w.state, Now: now.Add(time.Duration(w.step) * time.Second), Since: now.Add(time.Duration(w.since) * time.Second)}
	for _, j := range w.running {
		in.Running = append(in.Running, j.Action)
	}
	for until, actions := range w.done {
		if until > w.step {
			in.Running = append(in.Running, actions...)
		}
	}
	for until, actions := range w.failed {
		if until > w.step {
			in.Failed = append(in.Failed, actions...)
		}
	}
	plan := placement.Plan(placement.Config{}, withDiskReserve(reserve, in))
	for i, a := range plan {
		w.check(in, a, plan[:i])
		takes := 1 + w.r.IntN(3)
		if a.Kind == placement.Fetch {
			takes = 1 + w.r.IntN(20)
		}
		w.running = append(w.running, job{Action: a, ends: w.step + takes})
	}
	return plan
}
