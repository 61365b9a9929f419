package placement_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

const gb = 1_000_000_000

var (
	now   = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	right = strings.Repeat("a", 64) // the desired digest
	wrong = strings.Repeat("b", 64)
)

// change changes a node that a test makes.
type change func(*cluster.Node)

// node returns an alive node with a ready Ollama, 64 GB of memory and 500 GB of disk.
func node(id string, changes ...change) *cluster.Node {
	n := &cluster.Node{
		ID: cluster.NodeID(id), Name: id, Condition: cluster.Alive, State: cluster.Active, Labels: map[string]string{},
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
		Memory: cluster.Memory{Total: 64 * gb, Free: 60 * gb}, DiskFree: 500 * gb,
	}
	for _, c := range changes {
		c(n)
	}
	return n
}

// with adds a replica of m, of 4 GB, that the cluster placed an hour ago.
func with(digest string) change { return named("m:latest", digest, 4*gb) }

func named(name, digest string, size int64) change {
	return func(n *cluster.Node) {
		n.Models = append(n.Models, cluster.Model{
			Name: name, Digest: digest, Size: size, ModifiedAt: now.Add(-time.Hour), Placed: true,
			Footprint: &cluster.Footprint{Weights: size, PerToken: 100_000, Context: 32768},
		})
	}
}

func loaded(expires time.Duration) change {
	return func(n *cluster.Node) {
		n.Loaded = append(n.Loaded, cluster.Loaded{Name: "m:latest", Digest: right, VRAM: 5 * gb, ContextLength: 4096, ExpiresAt: now.Add(expires)})
	}
}

func label(k, v string) change             { return func(n *cluster.Node) { n.Labels[k] = v } }
func condition(c cluster.Condition) change { return func(n *cluster.Node) { n.Condition = c } }
func state(s cluster.ServiceState) change  { return func(n *cluster.Node) { n.State = s } }
func memory(total, free int64) change {
	return func(n *cluster.Node) { n.Memory = cluster.Memory{Total: total, Free: free} }
}
func disk(free int64) change { return func(n *cluster.Node) { n.DiskFree = free } }
func engine(c cluster.EngineCondition) change {
	return func(n *cluster.Node) { n.Engine.Condition = c }
}

func slots(busy, total int) change {
	return func(n *cluster.Node) { n.Slots = cluster.Slots{Busy: busy, Total: total} }
}
func reserved(n *cluster.Node) { n.Unavailable = "it runs on its battery" }
func damaged(n *cluster.Node) {
	for i := range n.Models {
		n.Models[i].Damaged = true
	}
}

// addedByUser makes the node's replicas originals.
func addedByUser(n *cluster.Node) {
	for i := range n.Models {
		n.Models[i].Placed = false
	}
}
func leaving(n *cluster.Node)     { n.State, n.Leaving = cluster.Draining, true }
func llama(n *cluster.Node)       { abilitytest.SetKind(n.Engine, cluster.LlamaServer) }
func ownLlama(n *cluster.Node)    { llama(n); n.Engine.Folder = true }
func gatewayOnly(n *cluster.Node) { n.Engine = nil }

// weights puts the weights of m into the folder of the node's own llama-server.
func weights(digest string) change {
	return func(n *cluster.Node) {
		ownLlama(n)
		n.Models = append(n.Models, cluster.Model{Name: "M:latest", Weights: digest, Called: "m_latest", Placed: true, Size: 4 * gb, ModifiedAt: now.Add(-time.Hour)})
	}
}

func fetching(name, digest string) change {
	return func(n *cluster.Node) { n.Fetches = append(n.Fetches, cluster.Fetch{Name: name, Digest: digest}) }
}

// want asks for replicas of m with the right digest.
func want(replicas cluster.Replicas, changes ...func(*cluster.Desired)) cluster.Desired {
	w := cluster.Desired{Name: "M", Digest: right, Replicas: replicas}
	for _, c := range changes {
		c(&w)
	}
	return w
}

func pinned(w *cluster.Desired)    { w.Pin = true }
func preloaded(w *cluster.Desired) { w.Preload = true }
func deleted(w *cluster.Desired)   { at := now.Add(-time.Minute); w.Deleted = &at }
func only(ids ...cluster.NodeID) func(*cluster.Desired) {
	return func(w *cluster.Desired) { w.Nodes = ids }
}

func also(ids ...cluster.NodeID) func(*cluster.Desired) {
	return func(w *cluster.Desired) { w.Also = ids }
}

func labelled(k, v string) func(*cluster.Desired) {
	return func(w *cluster.Desired) { w.Labels = map[string]string{k: v} }
}

func input(w cluster.Desired, nodes ...*cluster.Node) placement.Input {
	s := cluster.NewState()
	if w.Name != "" {
		s.Models[cluster.CanonicalModel(w.Name)] = w
	}
	return placement.Input{View: cluster.NewView("a", now, nodes), State: s, Now: now}
}

// summary writes actions without the reasons.
func summary(actions []placement.Action) []string {
	lines := []string{}
	for _, a := range actions {
		lines = append(lines, fmt.Sprintf("%s %s %s", a.Kind, a.Node, a.Name))
	}
	return lines
}

func TestPlanFollowsEachRule(t *testing.T) {
	tests := []struct {
		name  string
		want  cluster.Desired
		nodes []*cluster.Node
		plan  []string
	}{
		{"a complete model is left alone", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c")}, nil},
		{"too few replicas: another node fetches", want(2), []*cluster.Node{node("a", with(right)), node("b")}, []string{"fetch b M"}},
		{
			"several nodes fetch at once", want(4),
			[]*cluster.Node{node("a", with(right)), node("b"), node("c"), node("d")},
			[]string{"fetch b M", "fetch c M", "fetch d M"},
		},
		{
			"every node that can hold it", want(cluster.EveryNode),
			[]*cluster.Node{node("a", with(right)), node("b"), node("c", gatewayOnly), node("d", state(cluster.Drained)), node("e", llama)},
			[]string{"fetch b M"},
		},
		{"nobody has it: one node downloads it", want(3), []*cluster.Node{node("a"), node("b"), node("c")}, []string{"fetch a M"}},
		{"nobody has it and one node downloads it: the others wait", want(3), []*cluster.Node{node("a"), node("b", fetching("m", right)), node("c")}, nil},
		{
			"one node has it and one fetches it: the others fetch too", want(3),
			[]*cluster.Node{node("a", with(right)), node("b", fetching("m", right)), node("c")},
			[]string{"fetch c M"},
		},
		{"only a suspect node has it: nobody downloads it", want(2), []*cluster.Node{node("a", with(right), condition(cluster.Suspect)), node("b")}, nil},
		{"a suspect node's replica counts", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), condition(cluster.Suspect)), node("c")}, nil},
		{
			"a dead node's replica does not count", want(2),
			[]*cluster.Node{node("a", with(right)), node("b", with(right), condition(cluster.Dead)), node("c")},
			[]string{"fetch c M"},
		},
		{
			"the only replica is on a dead node: another node downloads it", want(1),
			[]*cluster.Node{node("a", with(right), condition(cluster.Dead)), node("b")},
			[]string{"fetch b M"},
		},
		{"a suspect node fetches nothing", want(2), []*cluster.Node{node("a", with(right)), node("b", condition(cluster.Suspect))}, nil},
		{
			"a draining node's replica is copied to another node", want(1),
			[]*cluster.Node{node("a", with(right), state(cluster.Draining)), node("b")},
			[]string{"fetch b M"},
		},
		{"a draining node keeps its replica afterwards", want(1), []*cluster.Node{node("a", with(right), state(cluster.Drained)), node("b", with(right))}, nil},
		{"a node whose engine is down fetches nothing, and its replica counts", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), engine(cluster.EngineDown)), node("c"), node("d", engine(cluster.EngineDown))}, nil},
		{"a node that its owner reserves fetches nothing, and its replica counts", want(2), []*cluster.Node{node("a", with(right), reserved), node("b", reserved), node("c")}, []string{"fetch c M"}},
		{"a damaged replica is fetched again on its node", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), damaged), node("c")}, []string{"fetch b M"}},
		{"a damaged replica that is being repaired is left alone", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), damaged, fetching("m", right)), node("c")}, nil},
		{"a damaged last replica is downloaded again", want(1), []*cluster.Node{node("a", with(right), damaged), node("b")}, []string{"fetch a M"}},
		{"a damaged replica is surplus if enough good ones exist", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c", with(right), damaged)}, []string{"remove c m:latest"}},
		{"a good replica stays, and the damaged one is removed", want(1), []*cluster.Node{node("a", with(right)), node("b", with(right), damaged)}, []string{"remove b m:latest"}},
		{"a damaged replica is not preloaded", want(2, preloaded), []*cluster.Node{node("a", with(right), loaded(time.Hour)), node("b", with(right), damaged, fetching("m", right))}, nil},
		{
			"a node with the digest under another name fetches first", want(2),
			[]*cluster.Node{node("a", with(right)), node("b"), node("c", named("other", right, 4*gb), disk(1))},
			[]string{"fetch c M"},
		},
		{
			"another digest is replaced on its node", want(2),
			[]*cluster.Node{node("a", with(right)), node("b"), node("c", with(wrong))},
			[]string{"fetch c M"},
		},
		{
			"other digests are replaced one by one", want(3),
			[]*cluster.Node{node("a", with(right)), node("b", with(wrong)), node("c", with(wrong))},
			[]string{"fetch b M"},
		},
		{"the next replacement waits for the first", want(3), []*cluster.Node{node("a", with(right)), node("b", with(wrong), fetching("M", right)), node("c", with(wrong))}, nil},
		{"a surplus replica with another digest is removed", want(1), []*cluster.Node{node("a", with(right)), node("b", with(wrong))}, []string{"remove b m:latest"}},
		{"a pinned model's replica with another digest is replaced", want(1, pinned), []*cluster.Node{node("a", with(right)), node("b", with(wrong))}, []string{"fetch b M"}},
		{"another digest stays while nobody has the wanted digest", want(1), []*cluster.Node{node("a", with(wrong)), node("b", with(wrong))}, []string{"fetch a M"}},
		{"a llama-server's own model of the name does not count", want(1), []*cluster.Node{node("a", with(right)), node("b", llama, with(""))}, nil},

		{"a llama-server gets no model if its node is not named", want(2), []*cluster.Node{node("a", with(right)), node("b", ownLlama)}, nil},
		{"a llama-server gets the model if its node is named", want(2, only("a", "b")), []*cluster.Node{node("a", with(right)), node("b", ownLlama)}, []string{"fetch b M"}},
		{"a llama-server that waits for its first model gets the model", want(1, only("b")), []*cluster.Node{node("a", with(right)), node("b", ownLlama, engine(cluster.EngineStarting))}, []string{"fetch b M"}},
		{"a llama-server that loads another model gets none", want(1, only("b")), []*cluster.Node{node("a", with(right)), node("b", ownLlama, named("x", "", gb), engine(cluster.EngineStarting))}, nil},
		{"a llama-server's weights count as a replica", want(2, only("a", "b")), []*cluster.Node{node("a", with(right)), node("b", weights(right)), node("c")}, nil},
		{"a llama-server's weights of another digest are replaced", want(2, only("a", "b")), []*cluster.Node{node("a", with(right)), node("b", weights(wrong))}, []string{"fetch b M"}},
		{"nobody copies the model from a llama-server", want(2, only("b", "c")), []*cluster.Node{node("b", weights(right)), node("c")}, []string{"fetch c M"}},
		{"the last Ollama's replica stays, even if a llama-server has the weights", want(1, only("b")), []*cluster.Node{node("a", with(right)), node("b", weights(right))}, nil},
		{"a surplus Ollama's replica is removed if another Ollama keeps one", want(2, only("b", "c")), []*cluster.Node{node("a", with(right)), node("b", weights(right)), node("c", with(right))}, []string{"remove a m:latest"}},
		{"a llama-server's weights are removed when its node is no longer named", want(1, only("a")), []*cluster.Node{node("a", with(right)), node("b", weights(right))}, []string{"remove b M:latest"}},
		{"a llama-server's weights are removed when no node is named", want(cluster.EveryNode), []*cluster.Node{node("a", with(right)), node("b", weights(right))}, []string{"remove b M:latest"}},
		{"deleted: a llama-server's weights are removed, its own model stays", want(1, deleted), []*cluster.Node{node("a", weights(right)), node("b", ownLlama, named("m", "", gb))}, []string{"remove a M:latest"}},
		{"preload: not on a llama-server, which loads by itself", want(2, only("a", "b"), preloaded), []*cluster.Node{node("a", with(right), loaded(0)), node("b", weights(right))}, nil},

		{"a surplus replica is removed", want(1), []*cluster.Node{node("a", with(right)), node("b", with(right), memory(32*gb, 30*gb))}, []string{"remove b m:latest"}},
		{"two surplus replicas are removed one by one", want(1), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c", with(right), memory(32*gb, 30*gb))}, []string{"remove c m:latest"}},
		{"no replica of a pinned model is removed", want(1, pinned), []*cluster.Node{node("a", with(right)), node("b", with(right))}, nil},
		{"none is removed while a node that keeps one is suspect", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), condition(cluster.Suspect)), node("c", with(right), condition(cluster.Suspect)), node("d", with(wrong))}, nil},
		{"none is removed while the engine of a node that keeps one is down", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), engine(cluster.EngineDown)), node("c", with(wrong))}, nil},
		{"none is removed while another is fetched", want(1), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c", fetching("m", right))}, nil},
		{
			"the second replica in a zone is removed first", want(2),
			[]*cluster.Node{node("a", with(right), label("zone", "1")), node("b", with(right), label("zone", "1"), memory(32*gb, 0)), node("c", with(right), label("zone", "2"), memory(16*gb, 0))},
			[]string{"remove b m:latest"},
		},
		{
			"the second replica in a rack is removed first; equal rack numbers in two zones are two racks", want(3),
			[]*cluster.Node{
				node("a", with(right), label("zone", "1"), label("rack", "1")), node("b", with(right), label("zone", "2"), label("rack", "1"), memory(16*gb, 0)),
				node("c", with(right), label("zone", "1"), label("rack", "2"), memory(16*gb, 0)), node("d", with(right), label("zone", "1"), label("rack", "1"), memory(32*gb, 0)),
			},
			[]string{"remove d m:latest"},
		},
		{"the replica on a full disk is removed first", want(1), []*cluster.Node{node("a", with(right), disk(5*gb)), node("b", with(right))}, []string{"remove a m:latest"}},
		{"a replica that is not loaded is removed first", want(1), []*cluster.Node{node("a", with(right)), node("b", with(right), loaded(0))}, []string{"remove a m:latest"}},
		{"the replica on a full disk is removed first, even if it is loaded", want(1), []*cluster.Node{node("a", with(right), disk(5*gb), loaded(0)), node("b", with(right))}, []string{"remove a m:latest"}},
		{"a replica on an excluded node is removed first", want(1, only("b", "c")), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c", with(right), memory(8*gb, 0))}, []string{"remove a m:latest"}},
		{"a required node fetches the model, even if enough others have it", want(2, also("c")), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c", memory(32*gb, 8*gb))}, []string{"fetch c M"}},
		{"a required node keeps its replica", want(1, also("b")), []*cluster.Node{node("a", with(right), loaded(time.Minute)), node("b", with(right), memory(8*gb, 0))}, []string{"remove a m:latest"}},
		{"a llama-server on a required node gets the model", want(2, also("b")), []*cluster.Node{node("a", with(right)), node("b", ownLlama)}, []string{"fetch b M"}},
		{"the named nodes keep their replicas", want(2, only("a", "c")), []*cluster.Node{node("a", with(right)), node("b", with(right)), node("c", with(right), memory(8*gb, 0))}, []string{"remove b m:latest"}},
		{"a replica on an excluded node moves: first another node fetches it", want(1, only("b")), []*cluster.Node{node("a", with(right)), node("b")}, []string{"fetch b M"}},
		{"a replica on an excluded node moves: then it is removed", want(1, labelled("gpu", "big")), []*cluster.Node{node("a", with(right)), node("b", with(right), label("gpu", "big"))}, []string{"remove a m:latest"}},
		{"every node: a replica on an excluded node is removed", want(cluster.EveryNode, labelled("gpu", "big")), []*cluster.Node{node("a", with(right)), node("b", with(right), label("gpu", "big"))}, []string{"remove a m:latest"}},
		{"a replica on an excluded node stays if no other node can hold the model", want(1, only("b")), []*cluster.Node{node("a", with(right)), node("b", llama)}, nil},
		{"every node: no replica is surplus", want(cluster.EveryNode), []*cluster.Node{node("a", with(right), disk(1)), node("b", with(right), memory(gb, 0)), node("c", with(right), reserved)}, nil},

		{
			"deleted: the cluster's copies are removed everywhere, people's copies stay, however old they are", want(1, deleted),
			[]*cluster.Node{
				node("a", with(right)), node("b", with(wrong), state(cluster.Draining)),
				node("c", with(right), addedByUser), node("d", with(right), condition(cluster.Dead)),
				node("e", with(right), addedByUser, func(n *cluster.Node) { n.Models[0].ModifiedAt = time.Time{} }),
			},
			[]string{"remove a m:latest", "remove b m:latest"},
		},
		{"people's copies count, and are never surplus", want(1), []*cluster.Node{node("a", with(right), addedByUser), node("b", with(right), addedByUser), node("c")}, nil},
		{"the cluster's surplus copy is removed, not a person's", want(1), []*cluster.Node{node("a", with(right)), node("b", with(right), addedByUser), node("c", with(right), addedByUser, memory(8*gb, gb))}, []string{"remove a m:latest"}},
		{"a person's other model of the name is not replaced", want(2), []*cluster.Node{node("a", with(right)), node("b", with(wrong), addedByUser)}, nil},
		{"a person's other model of the name is not replaced: another node gets the replica", want(2, pinned), []*cluster.Node{node("a", with(right)), node("b", with(wrong), addedByUser), node("c")}, []string{"fetch c M"}},
		{"a person's other model of the name is not removed", want(1), []*cluster.Node{node("a", with(right)), node("b", with(wrong), addedByUser)}, nil},
		{"a person's copy on an excluded node stays", want(1, only("b")), []*cluster.Node{node("a", with(right), addedByUser), node("b", with(right))}, nil},
		{"a damaged original is left alone", want(2), []*cluster.Node{node("a", with(right)), node("b", with(right), addedByUser, damaged)}, nil},
		{"a model that nobody placed is left alone", cluster.Desired{}, []*cluster.Node{node("a", with(right), loaded(time.Hour)), node("b", with(right), loaded(time.Hour)), node("c", with(wrong))}, nil},

		{"preload: every node that holds the model loads it", want(2, preloaded), []*cluster.Node{node("a", with(right), loaded(0)), node("b", with(right))}, []string{"load b m:latest"}},
		{"preload: not if the free memory is too small", want(2, preloaded), []*cluster.Node{node("a", with(right), memory(64*gb, 4*gb)), node("b", with(right), memory(64*gb, 5*gb))}, []string{"load b m:latest"}},
		{"preload: without a footprint the model needs at least its size", want(2, preloaded), []*cluster.Node{
			node("a", with(right), memory(64*gb, 3*gb), func(n *cluster.Node) { n.Models[0].Footprint = nil }),
			node("b", with(right), memory(64*gb, 5*gb), func(n *cluster.Node) { n.Models[0].Footprint = nil }),
		}, []string{"load b m:latest"}},
		{"preload: not on a reserved or drained node", want(2, preloaded), []*cluster.Node{node("a", with(right), reserved), node("b", with(right), loaded(0)), node("c", with(right), state(cluster.Drained))}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			in := input(tt.want, tt.nodes...)
			plan := placement.Plan(placement.Config{}, withDiskReserve(10*gb, in))
			if diff := cmp.Diff(append([]string{}, tt.plan...), summary(plan)); diff != "" {
				t.Errorf("plan (-want +got):\n%s", diff)
			}
			for _, a := range plan {
				if a.Why == "" || len(a.Digest) != 64 {
					t.Errorf("%+v: no reason, or no digest", a)
				}
			}
			in.Running = plan
			for _, a := range placement.Plan(placement.Config{}, withDiskReserve(10*gb, in)) {
				if slices.ContainsFunc(plan, func(b placement.Action) bool { return b.Node == a.Node }) {
					t.Errorf("planned while %v are under way: %v", summary(plan), a)
				}
			}
		})
	}
}

func TestChoosePrefersTheBestNodes(t *testing.T) {
	tests := []struct {
		name  string
		want  cluster.Desired
		nodes []*cluster.Node
		get   []cluster.NodeID
	}{
		{"a node that holds it", want(2), []*cluster.Node{node("a"), node("b"), node("c", with(right), memory(8*gb, 1*gb), disk(1))}, []cluster.NodeID{"c", "a"}},
		{"then a node that fetches it", want(2), []*cluster.Node{node("a"), node("b", fetching("m", right)), node("c", with(right))}, []cluster.NodeID{"c", "b"}},
		{"then a node with another digest of the name", want(2), []*cluster.Node{node("a"), node("b", with(wrong)), node("c", with(right))}, []cluster.NodeID{"c", "b"}},
		{"another zone", want(2), []*cluster.Node{node("a", label("zone", "1"), with(right)), node("b", label("zone", "1")), node("c", label("zone", "2"), memory(16*gb, 12*gb))}, []cluster.NodeID{"a", "c"}},
		{"another rack", want(2), []*cluster.Node{node("a", label("rack", "1"), with(right)), node("b", label("rack", "1")), node("c", label("rack", "2"), memory(16*gb, 12*gb))}, []cluster.NodeID{"a", "c"}},
		{"another rack; equal rack numbers in two zones are two racks", want(3), []*cluster.Node{
			node("a", label("zone", "1"), label("rack", "1"), with(right)), node("b", label("zone", "2"), label("rack", "2"), with(right)),
			node("c", label("zone", "1"), label("rack", "2")), node("d", label("zone", "2"), label("rack", "3"), memory(16*gb, 12*gb)),
		}, []cluster.NodeID{"a", "b", "c"}},
		{"another host", want(2), []*cluster.Node{node("a", label("host", "1"), with(right)), node("b", label("host", "1")), node("c", memory(16*gb, 12*gb))}, []cluster.NodeID{"a", "c"}},
		{"more free memory", want(1), []*cluster.Node{node("a", memory(64*gb, 5*gb)), node("b", memory(64*gb, 30*gb))}, []cluster.NodeID{"b"}},
		{"more free disk space", want(1), []*cluster.Node{node("a", disk(30*gb)), node("b", disk(200*gb))}, []cluster.NodeID{"b"}},
		{"fewer fetches", want(1), []*cluster.Node{node("a", fetching("x", wrong)), node("b")}, []cluster.NodeID{"b"}},
		{"fewer busy slots", want(1), []*cluster.Node{node("a", slots(3, 4)), node("b", slots(1, 2))}, []cluster.NodeID{"b"}},
		{"the lower id", want(1), []*cluster.Node{node("b"), node("a")}, []cluster.NodeID{"a"}},
		{"alive before suspect", want(1), []*cluster.Node{node("a", condition(cluster.Suspect)), node("b")}, []cluster.NodeID{"b"}},
		{"unknown memory and disk fit", want(1), []*cluster.Node{node("a", memory(0, 0), disk(0))}, []cluster.NodeID{"a"}},
		{"every node that can hold it", want(cluster.EveryNode), []*cluster.Node{node("a"), node("b", disk(1)), node("c")}, []cluster.NodeID{"a", "c"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, _, err := placement.Choose(placement.Config{}, withDiskReserve(gb, placement.Input{View: cluster.NewView("a", now, tt.nodes)}), tt.want, 4*gb, &cluster.Footprint{Weights: 4 * gb})
			if diff := cmp.Diff(tt.get, got); diff != "" || err != nil {
				t.Errorf("chosen (-want +got):\n%s%v", diff, err)
			}
		})
	}
}

func TestAModelTooLargeForEveryNodeIsRefusedWithTheNumbers(t *testing.T) {
	footprint := &cluster.Footprint{Weights: 40 * gb, PerToken: 300_000, Context: 8192}
	nodes := []*cluster.Node{
		node("a", memory(16*gb, 0)), node("b", disk(20*gb)), node("c", state(cluster.Draining)), node("d", condition(cluster.Dead)),
		node("e", engine(cluster.EngineDown)), node("f", llama), node("g", gatewayOnly), node("h", reserved), node("i", memory(44*gb, 0)),
	}
	got, _, err := placement.Choose(placement.Config{}, withDiskReserve(3*gb, placement.Input{View: cluster.NewView("a", now, nodes)}), want(2), 40*gb, footprint)
	var e *placement.NoRoomError
	if len(got) != 0 || !errors.As(err, &e) {
		t.Fatalf("chosen %v, error %v", got, err)
	}
	text := "place model M: desired replicas: 2, nodes that can hold one: 0: a: needs 38.4 GiB of memory, has 14.9 GiB; " +
		"b: needs 83.0 GB of disk space including headroom, has 20.0 GB free; c: is draining; d: is unreachable; e: its engine is down; " +
		"f: its engine is llama-server, which cannot receive models; g: has no engine; h: is reserved by its owner: it runs on its battery; " +
		"i: needs 38.4 GiB of memory, has 41 GiB, of which 4.1 GiB is kept free"
	if err.Error() != text {
		t.Errorf("error:\n%s\nwant:\n%s", err, text)
	}

	// If one node can hold the model, that node is chosen, and the error remains.
	got, _, err = placement.Choose(placement.Config{}, placement.Input{View: cluster.NewView("a", now, append(nodes, node("z")))}, want(2), 40*gb, footprint)
	if !slices.Equal(got, []cluster.NodeID{"z"}) || !errors.As(err, &e) || e.Room != 1 {
		t.Errorf("chosen %v, error %v", got, err)
	}
	// A model for every node needs only one.
	if got, _, err = placement.Choose(placement.Config{}, placement.Input{View: cluster.NewView("a", now, append(nodes, node("z")))}, want(cluster.EveryNode), 40*gb, footprint); err != nil || len(got) != 1 {
		t.Errorf("chosen %v, error %v", got, err)
	}
	if _, _, err = placement.Choose(placement.Config{}, placement.Input{View: cluster.NewView("a", now, nodes[:2])}, want(cluster.EveryNode), 40*gb, footprint); err == nil || !strings.Contains(err.Error(), "no node can hold it: a: needs 38.4 GiB") {
		t.Errorf("error %v", err)
	}
}

func TestWithoutAFootprintTheSizeMustFitIntoMemory(t *testing.T) {
	nodes := []*cluster.Node{node("a"), node("b", memory(512*gb, 500*gb)), node("c", memory(0, 0))}
	got, _, err := placement.Choose(placement.Config{}, placement.Input{View: cluster.NewView("a", now, nodes)}, want(cluster.EveryNode), 200*gb, nil)
	if diff := cmp.Diff([]cluster.NodeID{"b", "c"}, got); diff != "" || err != nil {
		t.Errorf("chosen (-want +got):\n%s%v", diff, err)
	}
	_, _, err = placement.Choose(placement.Config{}, placement.Input{View: cluster.NewView("a", now, nodes[:1])}, want(1), 200*gb, nil)
	if err == nil || !strings.Contains(err.Error(), "a: needs 186.3 GiB of memory, has 59.6 GiB") {
		t.Errorf("error %v", err)
	}
}

func TestRefusalsCoverOnlyTheNamedNodes(t *testing.T) {
	view := cluster.NewView("a", now, []*cluster.Node{node("a", label("gpu", "small")), node("b"), node("c", label("gpu", "big"))})
	_, _, err := placement.Choose(placement.Config{}, placement.Input{View: view}, want(1, only("a", "b", "x"), labelled("gpu", "big")), gb, nil)
	const text = `place model M: desired replicas: 1, nodes that can hold one: 0: a: its label gpu is "small", but the placement requires "big"; ` +
		`b: has no label gpu, but the placement requires "big"; x: is not known to the cluster`
	if err == nil || err.Error() != text {
		t.Errorf("error:\n%v\nwant:\n%s", err, text)
	}
}

func TestALongListOfRefusalsIsCutOnlyInTheText(t *testing.T) {
	var nodes []*cluster.Node
	for i := range 50 {
		nodes = append(nodes, node(fmt.Sprint("n", i), gatewayOnly))
	}
	_, _, err := placement.Choose(placement.Config{}, placement.Input{View: cluster.NewView("a", now, nodes)}, want(1), gb, nil)
	var e *placement.NoRoomError
	if !errors.As(err, &e) || len(e.Refusals) != 50 || !strings.HasSuffix(err.Error(), "; and 30 more") {
		t.Errorf("error %v", err)
	}
}
