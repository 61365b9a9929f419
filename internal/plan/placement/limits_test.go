package placement_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func expect(t *testing.T, in placement.Input, plan ...string) {
	t.Helper()
	if diff := cmp.Diff(append([]string{}, plan...), summary(placement.Plan(placement.Config{}, in))); diff != "" {
		t.Errorf("plan (-want +got):\n%s", diff)
	}
}

func TestRunningActionsAreNotPlannedAgain(t *testing.T) {
	in := input(want(2), node("a", with(right)), node("b"), node("c"))
	in.Running = []placement.Action{{Kind: placement.Fetch, Node: "c", Name: "m:latest", Digest: right}}
	expect(t, in)

	in = input(want(1), node("a", with(right)), node("b", with(right)), node("c", with(right)))
	in.Running = []placement.Action{{Kind: placement.Remove, Node: "a", Name: "m", Digest: right}}
	expect(t, in)

	in = input(want(2, preloaded), node("a", with(right)), node("b", with(right)))
	in.Running = []placement.Action{{Kind: placement.Load, Node: "a", Name: "m", Digest: right}}
	expect(t, in, "load b m:latest")
}

func TestAReplicaThatIsBeingRemovedDoesNotCount(t *testing.T) {
	in := input(want(2), node("a", with(right)), node("b", with(right)), node("c"), node("d", with(right), condition(cluster.Dead)))
	in.Running = []placement.Action{{Kind: placement.Remove, Node: "a", Name: "m", Digest: right}}
	expect(t, in, "fetch c M")

	in = input(want(2), node("a", with(right)), node("b", with(right)), node("c"))
	in.Running = []placement.Action{{Kind: placement.Remove, Node: "a", Name: "m", Digest: right}}
	expect(t, in, "fetch c M")
}

func TestAfterAFailedFetchAnotherNodeFetches(t *testing.T) {
	in := input(want(2), node("a", with(right)), node("b"), node("c"))
	in.Failed = []placement.Action{{Kind: placement.Fetch, Node: "b", Name: "M", Digest: right}}
	expect(t, in, "fetch c M")
	in.Failed[0].Digest = wrong // the fetch of another digest failed
	expect(t, in, "fetch b M")
}

func TestADamagedReplicaThatCannotBeRepairedIsReplacedElsewhere(t *testing.T) {
	in := input(want(2), node("a", with(right)), node("b", with(right), damaged), node("c"))
	in.Failed = []placement.Action{{Kind: placement.Fetch, Node: "b", Name: "M", Digest: right}}
	expect(t, in, "fetch c M")
}

func TestAfterAFailedRemovalAnotherNodeRemovesItsReplica(t *testing.T) {
	in := input(want(1), node("a", with(right)), node("b", with(right), memory(16*gb, 0)), node("c", with(right), memory(32*gb, 0)))
	in.Failed = []placement.Action{{Kind: placement.Remove, Node: "b", Name: "m", Digest: right}}
	expect(t, in, "remove c m:latest")
}

func TestANewLeaderRemovesNoSurplusAtFirst(t *testing.T) {
	surplus := input(want(1), node("a", with(right)), node("b", with(right)))
	lost := input(want(2), node("a", with(right)), node("b"))
	gone := input(want(1, deleted), node("a", with(right)))
	for _, in := range []*placement.Input{&surplus, &lost, &gone} {
		in.Since = now.Add(-time.Second)
	}
	expect(t, surplus)
	expect(t, lost, "fetch b M")
	expect(t, gone, "remove a m:latest") // somebody asked for it
	surplus.Since = now.Add(-10 * time.Second)
	expect(t, surplus, "remove b m:latest")
}

func TestReplicasOfAnUnreachableNodeCountForAWhile(t *testing.T) {
	away := func(since time.Duration) change {
		return func(n *cluster.Node) { n.Condition, n.LastSeen = cluster.Dead, now.Add(-since) }
	}
	portable := func(n *cluster.Node) { n.Portable, n.Intermittent = true, true }
	copied := []string{"fetch c M"}
	for _, tc := range []struct {
		name  string
		b     *cluster.Node
		down  time.Duration // how long its engine has not been ready
		plan  []string
		heads time.Duration // how long the leader has led
	}{
		{"dead for a moment", node("b", with(right), away(2*time.Second)), 0, nil, 48 * time.Hour},
		{"dead for nearly ten minutes", node("b", with(right), away(10*time.Minute-time.Second)), 0, nil, 48 * time.Hour},
		{"dead for ten minutes", node("b", with(right), away(10*time.Minute)), 0, copied, 48 * time.Hour},
		{"asleep since yesterday", node("b", with(right), away(40*time.Hour), func(n *cluster.Node) { n.Asleep = true }), 0, nil, 48 * time.Hour},
		{"it is being stopped", node("b", with(right), leaving), 0, nil, 48 * time.Hour},
		{"it was stopped this evening", node("b", with(right), leaving, away(12*time.Hour)), 0, nil, 48 * time.Hour},
		{"it was stopped a month ago", node("b", with(right), leaving, away(30*24*time.Hour)), 0, copied, 48 * time.Hour},
		{"a laptop is closed for the night", node("b", with(right), portable, away(12*time.Hour)), 0, nil, 48 * time.Hour},
		{"a laptop is closed for longer", node("b", with(right), portable, away(30*24*time.Hour)), 0, copied, 48 * time.Hour},
		{"the leader is new", node("b", with(right), away(time.Hour)), 0, nil, 9 * time.Minute},
		{"the leader has not heard it since it leads", node("b", with(right), func(n *cluster.Node) { n.Condition = cluster.Dead }), 0, copied, 10 * time.Minute},
		{"an operator drains it", node("b", with(right), state(cluster.Draining)), 0, nil, 48 * time.Hour},
		{"its engine is down", node("b", with(right), engine(cluster.EngineDown)), 9 * time.Minute, nil, 48 * time.Hour},
		{"its engine stays down", node("b", with(right), engine(cluster.EngineDown)), 10 * time.Minute, []string{"fetch c M"}, 48 * time.Hour},
		{"its engine was down", node("b", with(right)), 10 * time.Minute, nil, 48 * time.Hour},
	} {
		in := input(want(2), node("a", with(right)), tc.b, node("c"))
		in.Since = now.Add(-tc.heads)
		in.Down = map[cluster.NodeID]time.Time{"b": now.Add(-tc.down)}
		plan := placement.Plan(placement.Config{RepairAfter: 10 * time.Minute}, in)
		if diff := cmp.Diff(append([]string{}, tc.plan...), summary(plan)); diff != "" {
			t.Errorf("%s: plan (-want +got):\n%s", tc.name, diff)
		}
	}

	// The only node with the model is unreachable: no other node downloads the model.
	in := input(want(2), node("a", with(right), away(time.Minute)), node("b"))
	if plan := placement.Plan(placement.Config{RepairAfter: 10 * time.Minute}, in); len(plan) > 0 {
		t.Errorf("%v", summary(plan))
	}
	// Choose does not wait for the unreachable node, because a user waits for the response.
	if got, _, err := placement.Choose(placement.Config{}, placement.Input{View: in.View}, want(1), gb, nil); err != nil || !slices.Equal(got, []cluster.NodeID{"b"}) {
		t.Errorf("chosen %v: %v", got, err)
	}
}

// placeMany puts models of 4 GB on the first node. Each has that many desired replicas.
func placeMany(models int, replicas cluster.Replicas, nodes ...*cluster.Node) placement.Input {
	in := input(cluster.Desired{}, nodes...)
	for i := range models {
		name, digest := fmt.Sprintf("m%02d:latest", i), fmt.Sprintf("%064d", i)
		named(name, digest, 4*gb)(nodes[0])
		in.State.Models[name] = cluster.Desired{Name: name, Digest: digest, Replicas: replicas}
	}
	in.View = cluster.NewView("a", now, nodes)
	return in
}

func TestANodeFetchesTwoModelsAtATime(t *testing.T) {
	in := placeMany(5, 2, node("a"), node("b"))
	expect(t, in, "fetch b m00:latest", "fetch b m01:latest")
	in.View.Node("b").Fetches = []cluster.Fetch{{Name: "theirs", Digest: wrong}}
	in.Running = []placement.Action{{Kind: placement.Fetch, Node: "b", Name: "m01", Digest: fmt.Sprintf("%064d", 1)}}
	expect(t, in)
	in.View.Node("b").Fetches[0] = cluster.Fetch{Name: "m01", Digest: fmt.Sprintf("%064d", 1)} // the node and the leader both report it
	expect(t, in, "fetch b m00:latest")
}

func TestTheOnlyHolderSendsFourModelsAtATime(t *testing.T) {
	nodes := []*cluster.Node{node("a")}
	for i := range 9 {
		nodes = append(nodes, node(fmt.Sprint("n", i)))
	}
	plan := placement.Plan(placement.Config{}, placeMany(9, cluster.EveryNode, nodes...))
	models, at := map[string]bool{}, map[cluster.NodeID]int{}
	for _, a := range plan {
		models[a.Name] = true
		at[a.Node]++
	}
	if len(models) > 4 || len(plan) != 18 {
		t.Errorf("%d fetches of %d models: %v", len(plan), len(models), summary(plan))
	}

	in := placeMany(9, 2, nodes...)
	if plan = placement.Plan(placement.Config{}, in); len(plan) != 4 {
		t.Errorf("%d fetches: %v", len(plan), summary(plan))
	}
	in.Running = plan[:3]
	if plan = placement.Plan(placement.Config{}, in); len(plan) != 1 {
		t.Errorf("%d fetches beside three: %v", len(plan), summary(plan))
	}

	// More nodes may join the running transfers: they copy from each other.
	in = placeMany(5, 2, nodes...)
	in.Running = placement.Plan(placement.Config{}, in)
	for key, w := range in.State.Models {
		w.Replicas = 3
		in.State.Models[key] = w
	}
	if plan = placement.Plan(placement.Config{}, in); len(plan) != 4 || slices.ContainsFunc(plan, func(a placement.Action) bool { return a.Name == "m04:latest" }) {
		t.Errorf("%d fetches of what is on its way: %v", len(plan), summary(plan))
	}
}

func TestPlannedFetchesReserveDiskSpace(t *testing.T) {
	in := placeMany(2, 2, node("a"), node("b", sharedAddress, disk(15*gb))) // enough for one model: twice 4 GB
	expect(t, in, "fetch b m00:latest")
}

func TestAFirstDownloadReservesDiskSpace(t *testing.T) {
	told := node("b", disk(90*gb), memory(512*gb, 500*gb)) // the better one
	told.Fetches = []cluster.Fetch{{Name: "theirs", Digest: wrong, Size: 40 * gb}}
	begun := []placement.Action{{Kind: placement.Fetch, Node: "b", Name: "theirs", Digest: wrong, Size: 40 * gb}}
	for name, in := range map[string]placement.Input{
		"the node reports the fetch": {View: cluster.NewView("a", now, []*cluster.Node{node("a", disk(85*gb)), told})},
		"the fetch has just begun":   {View: cluster.NewView("a", now, []*cluster.Node{node("a", disk(85*gb)), node("b", disk(90*gb), memory(512*gb, 500*gb))}), Running: begun},
	} {
		got, _, err := placement.Choose(placement.Config{}, in, want(1), 40*gb, nil)
		if diff := cmp.Diff([]cluster.NodeID{"a"}, got); diff != "" || err != nil {
			t.Errorf("%s: chosen (-want +got):\n%s%v", name, diff, err)
		}
	}
}

func TestBytesInTheSpoolNeedNoMoreDiskSpace(t *testing.T) {
	came := func(have int64) change {
		return func(n *cluster.Node) {
			n.Blobs = append(n.Blobs, cluster.Blob{Digest: strings.Repeat("c", 64), Size: 40 * gb, State: cluster.BlobPartial, Have: have})
		}
	}
	models := func(free int64) change { return func(n *cluster.Node) { n.ModelsDiskFree = free } }
	other := func(n *cluster.Node) { n.Fetches = []cluster.Fetch{{Name: "theirs", Digest: wrong, Size: 30 * gb}} }
	left := func(spool, engine int64) change {
		return func(n *cluster.Node) {
			n.Fetches = []cluster.Fetch{{Name: "theirs", Digest: wrong, Size: 30 * gb, Left: &cluster.Left{Spool: spool, Engine: engine}}}
		}
	}
	for name, c := range map[string]struct {
		node *cluster.Node
		why  string
	}{
		"another model is whole in the spool":                    {node("a", disk(111*gb), left(0, 30*gb)), ""},
		"another model comes into both folders":                  {node("a", disk(111*gb), left(1*gb, 30*gb)), "a: needs 81.0 GB of disk space including headroom, has 80.0 GB free"},
		"another fetch reports its progress":                     {node("a", disk(112*gb), left(1*gb, 30*gb), came(29*gb)), ""},
		"nothing has come":                                       {node("a", disk(60*gb)), "a: needs 81.0 GB of disk space including headroom, has 60.0 GB free"},
		"most has come":                                          {node("a", disk(60*gb), came(30*gb)), ""},
		"too little has come":                                    {node("a", disk(60*gb), came(20*gb)), "a: needs 61.0 GB of disk space including headroom, has 60.0 GB free"},
		"more than the model's size has come":                    {node("a", disk(40*gb), came(40*gb), came(40*gb)), "a: needs 41.0 GB of disk space including headroom, has 40.0 GB free"},
		"the bytes in the spool belong to another model":         {node("a", disk(110*gb), came(29*gb), other), "a: needs 81.0 GB of disk space including headroom, has 79.0 GB free"},
		"some of the bytes in the spool belong to another model": {node("a", disk(110*gb), came(32*gb), other), ""},
		"the engine's folder has its own disk":                   {node("a", disk(60*gb), models(60*gb)), ""},
		"the disk of the engine's folder is full":                {node("a", models(30*gb), came(40*gb)), "a: needs 41.0 GB including headroom on the disk with the engine's models, has 30.0 GB free"},
		"another model needs the disk of the engine's folder":    {node("a", models(60*gb), other), "a: needs 41.0 GB including headroom on the disk with the engine's models, has 30.0 GB free"},
		"an impossible size has come":                            {node("a", disk(60*gb), came(math.MaxInt64), came(math.MaxInt64)), ""},
	} {
		_, _, err := placement.Choose(placement.Config{}, withDiskReserve(gb, placement.Input{View: cluster.NewView("a", now, []*cluster.Node{c.node})}), want(1, only("a")), 40*gb, nil)
		if c.why == "" && err != nil || c.why != "" && (err == nil || !strings.HasSuffix(err.Error(), ": "+c.why)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestModelsPreloadedTogetherFitIntoMemory(t *testing.T) {
	in := placeMany(2, 1, node("a", memory(64*gb, 8*gb)))
	for key, w := range in.State.Models {
		w.Preload = true
		in.State.Models[key] = w
	}
	expect(t, in, "load a m00:latest")
}

func TestTheModelWithTheFewestReplicasComesFirst(t *testing.T) {
	in := placeMany(3, 3, node("a"), node("b"), node("c"))
	b := in.View.Node("b")
	named("m00:latest", fmt.Sprintf("%064d", 0), gb)(b)
	in.View = cluster.NewView("a", now, in.View.Nodes)
	expect(t, in, "fetch c m01:latest", "fetch b m01:latest", "fetch c m02:latest", "fetch b m02:latest")
}

func TestAnEmptyViewAndZeroValuesPlanNothingAndDoNotPanic(t *testing.T) {
	if plan := placement.Plan(placement.Config{}, placement.Input{}); plan != nil {
		t.Errorf("plan of nothing: %v", plan)
	}
	expect(t, input(want(3)))
	if got, _, err := placement.Choose(placement.Config{}, placement.Input{}, cluster.Desired{}, 0, nil); len(got) != 0 || err == nil {
		t.Errorf("chosen %v, error %v", got, err)
	}
	if got, _, err := placement.Choose(placement.Config{}, placement.Input{View: &cluster.View{}}, want(cluster.EveryNode), 0, nil); len(got) != 0 || err == nil || strings.HasSuffix(err.Error(), ":") {
		t.Errorf("chosen %v, error %v", got, err)
	}
	expect(t, input(want(1), &cluster.Node{}, &cluster.Node{ID: "b", Engine: &cluster.Engine{}}))
	in := input(cluster.Desired{Name: "M"}, node("a"), node("b", with("")))
	expect(t, in)
}

func TestImpossibleSizesFitNowhere(t *testing.T) {
	huge := func(n *cluster.Node) {
		n.Models = append(n.Models, cluster.Model{Name: "m", Digest: right, Size: math.MaxInt64, Footprint: &cluster.Footprint{Weights: math.MaxInt64 / 2}})
	}
	expect(t, input(want(2, preloaded), node("a", huge), node("b"), node("c", memory(0, 0))))
	negative := func(n *cluster.Node) {
		n.Models = append(n.Models, cluster.Model{Name: "m", Digest: right, Size: -1, Placed: true})
		n.Slots.Total, n.Memory.Free, n.DiskFree = -1, -1, -1
	}
	expect(t, input(want(2), node("a", negative), node("b", negative), node("c", negative)), "remove c m")
}

// Nobody tries to wake a machine while another one serves its models, so nobody notices that it is broken.
func TestTheReplicaOnASleepingNodeDoesNotCountForEver(t *testing.T) {
	asleep := func(days int) change {
		return func(n *cluster.Node) {
			n.Condition, n.Asleep, n.LastSeen = cluster.Dead, true, now.AddDate(0, 0, -days)
		}
	}
	expect(t, input(want(2), node("a", with(right)), node("b", with(right), asleep(29)), node("c")))
	expect(t, input(want(2), node("a", with(right)), node("b", with(right), asleep(31)), node("c")), "fetch c M")
	expect(t, input(want(2), node("a", with(right)), node("b", with(right), asleep(31)), node("c", with(right))))
	expect(t, input(want(1), node("a"), node("b", with(right), asleep(365)))) // the next prompt tries to wake it
}
