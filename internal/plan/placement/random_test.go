package placement_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// check fails the test if an action breaks a rule of the package. It looks at the real nodes, not at the leader's View.
func (w *world) check(in placement.Input, a placement.Action, before []placement.Action) {
	w.t.Helper()
	n, desired := in.View.Node(a.Node), w.state.Models[a.Name]
	fail := func(why string) {
		w.t.Fatalf("step %d: %s: %v (wanted %+v)", w.step, why, summary([]placement.Action{a}), desired)
	}
	others := append(slices.Clone(in.Running), before...)
	for _, o := range others {
		if o.Node == a.Node && o.Name == a.Name {
			fail("another action is running there: " + summary([]placement.Action{o})[0])
		}
	}
	if !ready(n) && !(a.Kind == placement.Fetch && takes(n)) {
		fail("the engine is not ready")
	}
	if n.ManualModels && a.Kind != placement.Load {
		fail("the node has models.manual set")
	}
	if w.calm {
		id := summary([]placement.Action{{Kind: a.Kind, Node: a.Node, Name: a.Name}})[0]
		if w.count[id]++; w.count[id] > 1 {
			fail("planned again")
		}
		opposite := map[placement.Kind]placement.Kind{placement.Fetch: placement.Remove}
		if o, ok := opposite[a.Kind]; ok && w.count[summary([]placement.Action{{Kind: o, Node: a.Node, Name: a.Name}})[0]] > 0 {
			fail("planned after its opposite")
		}
	}
	if desired.Digest == "" {
		if desired.Deleted != nil && a.Kind != placement.Remove || desired.Deleted == nil && a.Kind != placement.Load {
			fail("the model is not wanted")
		}
		return
	}
	held, there := n.Model(a.Name)
	replaces := a.Kind == placement.Fetch && held.ModelDigest() != a.Digest && !desired.HasConsent(n.ID, held)
	if there && !held.Placed && (a.Kind == placement.Remove || replaces) {
		fail("the replica is an original")
	}
	switch a.Kind {
	case placement.Fetch:
		w.checkFetch(in, a, others, fail)
	case placement.Remove:
		left, whole, names := 0, 0, 0
		for _, other := range w.nodes {
			going := slices.ContainsFunc(append(others, a), func(o placement.Action) bool {
				return o.Kind == placement.Remove && o.Node == other.ID && o.Name == a.Name
			})
			if m, ok := other.Model(a.Name); ok && !going && ready(other) && other.State == cluster.Active {
				names++
				if m.ModelDigest() == desired.Digest {
					left++
				}
				if m.Digest == desired.Digest {
					whole++
				}
			}
		}
		if left < max(1, int(desired.Replicas)) || names == 0 {
			fail(fmt.Sprintf("%d replicas would be left", left))
		}
		if ollama(n) && whole == 0 {
			fail("only weights would be left")
		}
		if desired.Pin || n.State != cluster.Active {
			fail("the model is pinned, or the node is drained")
		}
	}
}

func (w *world) checkFetch(in placement.Input, a placement.Action, others []placement.Action, fail func(string)) {
	n, desired := in.View.Node(a.Node), w.state.Models[a.Name]
	under := map[string]bool{}
	for _, f := range n.Fetches {
		under[f.Name] = true
	}
	for _, o := range others {
		if o.Kind == placement.Fetch && o.Node == a.Node {
			under[o.Name] = true
		}
	}
	var model int
	fmt.Sscanf(a.Name, "m%d", &model)
	size := int64(0) // unknown unless a node reports the model
	for _, r := range in.View.Replicas(a.Name) {
		if r.Model.Digest == a.Digest {
			size = sizeOf(model)
		}
	}
	held, _ := n.Model(a.Name)
	updatesOriginal := desired.HasConsent(n.ID, held) && held.ModelDigest() != a.Digest
	switch {
	case a.Digest != desired.Digest || n.State != cluster.Active || n.Unavailable != "":
		fail("wrong digest, or the node is drained or reserved")
	case len(under) >= 2:
		fail("the node already fetches two models")
	case len(desired.Nodes) > 0 && !slices.Contains(desired.Nodes, n.ID) && !updatesOriginal:
		fail("the node is not named")
	case !ollama(n) && !slices.Contains(desired.Nodes, n.ID):
		fail("the node of a llama-server is not named")
	case desired.Labels["gpu"] != "" && desired.Labels["gpu"] != n.Labels["gpu"] && !updatesOriginal:
		fail("the node lacks the label")
	case size > n.Memory.Total && !slices.Contains(desired.Nodes, n.ID) && !updatesOriginal:
		fail("too little memory")
	case n.DiskFree < 2*size+reserve && n.DiskFree > 0:
		fail("too little disk space")
	}
}

// checkSettled checks the cluster after the last plan.
func (w *world) checkSettled() {
	view := w.view()
	for _, key := range slices.Sorted(maps.Keys(w.state.Models)) {
		desired := w.state.Models[key]
		if desired.Deleted != nil {
			for _, n := range w.nodes {
				if m, ok := n.Model(key); ok && ready(n) && m.Placed {
					w.t.Errorf("%s is deleted, and %s holds it", key, n.ID)
				}
			}
			continue
		}
		chosen, _, err := placement.Choose(placement.Config{}, withDiskReserve(reserve, placement.Input{View: view}), desired, 0, nil)
		whole, sources, model := true, false, false
		for _, r := range view.Replicas(key) {
			sources = sources || r.Node.Condition != cluster.Dead && r.Model.Digest == desired.Digest
		}
		for _, id := range chosen {
			n := view.Node(id)
			m, ok := n.Model(key)
			whole, model = whole && ok && m.ModelDigest() == desired.Digest && ready(n), model || ollama(n)
			if n.Condition == cluster.Alive && (!ok || m.ModelDigest() != desired.Digest) && (sources || err == nil && len(chosen) == 1) {
				if s, suspect := holders(view, key, desired.Digest); s == 0 && suspect > 0 {
					continue // the plan waits for the suspect node
				}
				w.t.Errorf("%s is wanted on %s, which has %q", key, id, m.ModelDigest())
			}
		}
		if sources {
			w.checkOriginalsAreCurrent(view, desired)
		}
		isPostponed := func(r cluster.Replica) bool {
			return r.Node.Unavailable != "" && !r.Is(desired.Digest) && desired.MayReplace(r.Node.ID, r.Model)
		}
		awaitsUpdate := len(chosen) < int(desired.Replicas) || slices.ContainsFunc(view.Replicas(key), isPostponed)
		if !whole || err != nil || awaitsUpdate || desired.Pin || desired.Replicas == cluster.EveryNode {
			continue
		}
		for _, r := range view.Replicas(key) {
			if r.Model.Placed && ready(r.Node) && r.Node.State == cluster.Active && !slices.Contains(chosen, r.Node.ID) {
				if ollama(r.Node) && !model {
					continue // only weights would be left
				}
				if _, isLoaded := r.Node.LoadedModel(key); isLoaded && !desired.Preload {
					continue // clients have pinned it
				}
				w.t.Errorf("%s is wanted %s times on %v, and %s holds it too", key, desired.Replicas, chosen, r.Node.ID)
			}
		}
	}
}

// checkOriginalsAreCurrent checks that each original with a consent has the desired version, if its node can take it.
func (w *world) checkOriginalsAreCurrent(view *cluster.View, desired cluster.Desired) {
	if alive, _ := holders(view, desired.Name, desired.Digest); alive == 0 {
		return
	}
	for _, r := range view.Replicas(desired.Name) {
		n := r.Node
		isAvailable := ready(n) && n.State == cluster.Active && n.Unavailable == "" && !n.ManualModels
		hasRoom := n.DiskFree >= 2*r.Model.Size+reserve && n.Memory.Total >= 2*r.Model.Size
		if desired.HasConsent(n.ID, r.Model) && isAvailable && hasRoom && r.Model.ModelDigest() != desired.Digest {
			w.t.Errorf("%s on %s has the digest %s, want %s", desired.Name, n.ID, r.Model.ModelDigest(), desired.Digest)
		}
	}
}

func holders(view *cluster.View, key, digest string) (alive, suspect int) {
	for _, r := range view.Replicas(key) {
		switch {
		case r.Model.Digest != digest || !ollama(r.Node):
		case r.Node.Condition == cluster.Alive:
			alive++
		case r.Node.Condition == cluster.Suspect:
			suspect++
		}
	}
	return alive, suspect
}

func TestRandomClustersLoseNothingAndSettle(t *testing.T) {
	worlds, actions := 400, map[placement.Kind]int{}
	if testing.Short() {
		worlds = 50
	}
	for seed := range uint64(worlds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := newWorld(t, seed)
			for range 150 {
				if w.r.IntN(4) == 0 {
					w.trouble()
				}
				for _, a := range w.tick() {
					actions[a.Kind]++
				}
			}
			// From here on nothing fails or changes: running actions end, then the plans become empty.
			for len(w.running) > 0 {
				w.advance()
			}
			w.failed = map[int][]placement.Action{}
			for range 2 * lag {
				w.advance()
			}
			w.calm = true
			for quiet := 0; quiet < 30; quiet++ {
				if plan := w.tick(); len(plan) > 0 || len(w.running) > 0 {
					quiet = 0
				}
				if w.step > 2000 {
					t.Fatal("the plans do not become empty")
				}
			}
			w.checkSettled()
		})
	}
	for _, kind := range []placement.Kind{placement.Fetch, placement.Remove, placement.Load} {
		if actions[kind] < worlds/10 {
			t.Errorf("%d times %s: too few to prove anything", actions[kind], kind)
		}
	}
	t.Log(actions)
}

func TestEqualInputsGiveEqualPlans(t *testing.T) {
	for seed := range uint64(50) {
		w := newWorld(t, seed)
		w.advance()
		in := placement.Input{View: w.view(), State: w.state, Now: now}
		first := placement.Plan(placement.Config{}, in)
		for range 5 {
			nodes := slices.Clone(in.View.Nodes)
			w.r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
			in.View = cluster.NewView(in.View.Self, now, nodes)
			if diff := slices.CompareFunc(first, placement.Plan(placement.Config{}, in), func(a, b placement.Action) int {
				return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b))
			}); diff != 0 {
				t.Fatalf("seed %d: plans differ", seed)
			}
		}
	}
}
