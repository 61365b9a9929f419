package plan

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func TestPlacingAModelThatFitsNowhereExplainsHowToSplitIt(t *testing.T) {
	a, b := node("studio"), node("closet")
	a.ID, a.Memory.Total, b.Memory.Total = "a", 16e9, 16e9
	founded := cluster.NewState()
	founded.ClusterID = "home"
	p := New(Deps{
		Self: "a", Config: func() placement.Config { return placement.Config{} }, State: func() *cluster.State { return founded },
		View: func() *cluster.View {
			v := cluster.NewView("a", time.Now(), []*cluster.Node{a, b})
			v.Leader = "a"
			return v
		},
	})
	two, other := cluster.Replicas(2), strings.Repeat("e", 64)
	_, err := p.Place(t.Context(), cluster.PlaceRequest{Place: cluster.Place{Model: "big", Digest: &other, Replicas: &two}, Size: 24e9})
	want := "big needs 22.4 GiB of memory: studio has 14.9 GiB of memory, and no other node lends it memory; closet has 14.9 GiB of memory, and no other node lends it memory. " +
		"It can be split across nodes if they lend memory: see engine.lend in `ollamamax config example`"
	if !errors.Is(err, cluster.ErrTooLarge) || err.Error() != want {
		t.Errorf("%v\nwant %s", err, want)
	}
}

func TestAPullWhileTheLargeNodesSleepLeavesTheirReplicasDesired(t *testing.T) {
	big := cluster.Model{Name: "big:latest", Digest: strings.Repeat("e", 64), Size: 24e9, Placed: true}
	small, large := []*cluster.Node{node("a"), node("b")}, []*cluster.Node{node("c", big), node("d", big)}
	for i := range 2 {
		small[i].Memory.Total, small[i].Lends = 16e9, &cluster.Lends{Total: 12e9}
		large[i].Memory.Total, large[i].Condition = 64e9, cluster.Dead
	}
	view := cluster.NewView("a", time.Now(), append(small, large...))
	view.Leader = "a"
	state := cluster.NewState()
	state.ClusterID, state.Members["a"], state.Members["b"] = "home", cluster.Member{ID: "a"}, cluster.Member{ID: "b"}
	state.Models[big.Name] = cluster.Desired{Name: big.Name, Digest: big.Digest, Replicas: 2}
	p := New(Deps{
		Self: "a", Config: func() placement.Config { return placement.Config{} },
		State: func() *cluster.State { return state }, View: func() *cluster.View { return view },
		Apply: func(_ context.Context, c cluster.Command) (err error) { state, err = state.Apply(c); return err },
	})
	_, err := p.Place(t.Context(), cluster.PlaceRequest{Place: cluster.Place{Model: big.Name, Digest: &big.Digest}, Size: big.Size})
	if err == nil || !strings.Contains(err.Error(), "c: is unreachable") {
		t.Errorf("the pull ends with %v", err)
	}
	if w := state.Models[big.Name]; w.Split || w.Replicas != 2 || w.Nodes != nil {
		t.Errorf("wanted: %+v", w)
	}
}

func TestAUsersPullIsNeverRefusedForMemory(t *testing.T) {
	for name, c := range map[string]struct {
		placeRequest cluster.PlaceRequest
		want         []cluster.NodeID // nil: refused
	}{
		"it fits on another machine":      {cluster.PlaceRequest{EntryNode: "laptop", Size: 20e9}, []cluster.NodeID{"pc"}},
		"it fits nowhere":                 {cluster.PlaceRequest{EntryNode: "laptop", Size: 40e9}, []cluster.NodeID{"laptop"}},
		"ollamamax pull":                  {cluster.PlaceRequest{Manifest: "laptop", Size: 40e9}, []cluster.NodeID{"laptop"}},
		"the machine has no engine":       {cluster.PlaceRequest{EntryNode: "door", Size: 40e9}, []cluster.NodeID{"pc"}},
		"a machine hands its models over": {cluster.PlaceRequest{Manifest: "door", Awake: true, Size: 40e9}, nil},
		"the system's disk is small":      {cluster.PlaceRequest{EntryNode: "laptop", Size: 200e9}, []cluster.NodeID{"laptop"}},
		"the models' disk is too small":   {cluster.PlaceRequest{EntryNode: "laptop", Size: 600e9}, nil},
		"two copies are ordered":          {cluster.PlaceRequest{EntryNode: "laptop", Size: 40e9, Strict: true}, nil},
	} {
		door, laptop, pc := node("door"), node("laptop"), node("pc")
		door.Engine, laptop.Memory.Total, pc.Memory.Total = nil, 8e9, 32e9
		laptop.DiskFree, laptop.ModelsDiskFree = 100e9, 500e9
		p := testLeader(cluster.NewState(), pc, door, laptop)
		c.placeRequest.Place = cluster.Place{Model: "big", Digest: new(strings.Repeat("e", 64)), Replicas: new(cluster.Replicas(2))}
		placed, err := p.Place(t.Context(), c.placeRequest)
		if !slices.Equal(placed.Nodes, c.want) || (err != nil) != (c.want == nil) {
			t.Errorf("%s: placed on %v: %v", name, placed.Nodes, err)
		}
		if c.placeRequest.Size > 500e9 && !strings.Contains(err.Error(), "on the disk with the engine's models") {
			t.Errorf("%s: the reason is missing: %v", name, err)
		}
		said := strings.Join(placed.Warnings, "\n")
		warned := strings.Contains(said, "big may be too large for ") && strings.Contains(said, "engine.lend")
		if warned != (err == nil && c.placeRequest.Size > 32e9) {
			t.Errorf("%s: the warnings are %q", name, said)
		}
	}
}

// testLeader returns the Planner of the first node, which leads. Its View shows the nodes as they are at that moment.
func testLeader(state *cluster.State, nodes ...*cluster.Node) *Planner {
	state.ClusterID = "home"
	for _, n := range nodes {
		state.Members[n.ID] = cluster.Member{ID: n.ID}
	}
	self := nodes[0].ID
	return New(Deps{
		Self:   self,
		Config: func() placement.Config { return placement.Config{} },
		State:  func() *cluster.State { return state },
		View: func() *cluster.View {
			view := cluster.NewView(self, time.Now(), nodes)
			view.Leader = self
			return view
		},
		Apply:   func(_ context.Context, c cluster.Command) (err error) { state, err = state.Apply(c); return err },
		Refresh: func(context.Context, cluster.NodeID) {},
	})
}

var pulled = cluster.Model{Name: "m:latest", Digest: strings.Repeat("e", 64), Size: 4e9}

// pulledOn returns the request of a node that has just pulled a model.
func pulledOn(id cluster.NodeID, replicas cluster.Replicas) cluster.PlaceRequest {
	place := cluster.Place{Model: pulled.Name, Digest: &pulled.Digest, Replicas: &replicas}
	return cluster.PlaceRequest{Place: place, Size: pulled.Size, Manifest: id, EntryNode: id}
}

func withGPU(n *cluster.Node, vram int64) *cluster.Node {
	fast := cluster.Memory{Total: vram, Free: vram}
	n.OS = "linux"
	n.Room = &cluster.Room{Fast: fast, All: cluster.Memory{Total: 64e9, Free: 64e9}}
	if vram > 0 {
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Memory: fast, Use: cluster.Expected}}
	}
	return n
}

func TestAPulledReplicaCountsAndTheNextGoesToTheBestGPU(t *testing.T) {
	laptop := withGPU(node("laptop"), 0)
	p := testLeader(cluster.NewState(), withGPU(node("a"), 0), withGPU(node("b"), 8e9), withGPU(node("c"), 24e9), laptop)
	p.deps.Refresh = func(_ context.Context, id cluster.NodeID) {
		if id == laptop.ID {
			laptop.Models = []cluster.Model{pulled}
		}
	}

	placed, err := p.Place(t.Context(), pulledOn("laptop", 2))
	if want := []cluster.NodeID{"laptop", "c"}; err != nil || !slices.Equal(placed.Nodes, want) {
		t.Errorf("placed on %v (%v), want %v", placed.Nodes, err, want)
	}
}

func TestTheLeaderDoesNotWaitLongForTheReportOfASlowNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := testLeader(cluster.NewState(), node("a"), node("slow"))
		p.deps.Refresh = func(ctx context.Context, _ cluster.NodeID) { <-ctx.Done() }

		began := time.Now()
		_, err := p.Place(t.Context(), pulledOn("slow", 2))
		if took := time.Since(began); err != nil || took > time.Second {
			t.Errorf("it took %v (%v), want success within a second", took, err)
		}
	})
}

func TestAPullOnAnExcludedNodeIsAgreedWhileTheNamedNodeIsOff(t *testing.T) {
	pc := node("pc")
	pc.Condition = cluster.Dead
	state := cluster.NewState()
	state.Models[pulled.Name] = cluster.Desired{Name: pulled.Name, Digest: strings.Repeat("d", 64), Replicas: 1, Nodes: []cluster.NodeID{"pc"}}
	p := testLeader(state, node("laptop", pulled), pc)

	placed, err := p.Place(t.Context(), pulledOn("laptop", 1))
	if got := p.deps.State().Models[pulled.Name].Digest; err != nil || got != pulled.Digest {
		t.Errorf("placed on %v (%v) with the digest %s, want the pulled one", placed.Nodes, err, got)
	}
}

func TestASmallUpdateThatNoNodeHoldsNeedsRoomOnlyForItsNewFiles(t *testing.T) {
	weights := strings.Repeat("c", 64)
	a := node("a", cluster.Model{Name: pulled.Name, Digest: strings.Repeat("d", 64), Size: pulled.Size, Placed: true})
	a.DiskFree = 1e9
	a.Blobs = []cluster.Blob{{Digest: weights, Size: pulled.Size - 1000, State: cluster.BlobWhole}}
	p := testLeader(cluster.NewState(), a)
	request := cluster.PlaceRequest{Place: cluster.Place{Model: pulled.Name, Digest: &pulled.Digest}, Size: pulled.Size, Update: true}

	if _, err := p.Place(t.Context(), request); !errors.Is(err, cluster.ErrTooLarge) {
		t.Errorf("a request without blobs: got %v, want too little disk space", err)
	}

	request.Blobs = []string{weights[:12], "0123456789ab"}
	if placed, err := p.Place(t.Context(), request); err != nil || len(placed.Nodes) != 1 {
		t.Errorf("placed on %v (%v), want a", placed.Nodes, err)
	}
}
