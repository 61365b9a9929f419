package placement_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// gpuNode returns a node of this version with a GPU of so many GiB.
func gpuNode(id string, vram int64, changes ...change) *cluster.Node {
	hardware := change(server)
	if vram > 0 {
		hardware = oneGPU(vram<<30, vram<<30)
	}
	return node(id, append([]change{hardware, upgraded(24 * time.Hour), release("0.11.0")}, changes...)...)
}

func release(version string) change { return func(n *cluster.Node) { n.Version = version } }
func drawsBattery(n *cluster.Node)  { n.OnBattery = true }

func deletedBy(kind cluster.DeletionKind) change {
	return func(n *cluster.Node) { n.Deletions = []cluster.Deletion{{Name: "m:latest", Kind: kind}} }
}

func secondGPU(n *cluster.Node) {
	n.Accelerators = append(n.Accelerators, n.Accelerators[0])
	n.Room.Fast.Total *= 2
}

func TestAModelInUseGetsAReplicaOnAClearlyBetterGPU(t *testing.T) {
	type nodes = []*cluster.Node
	has, used, ssd := with(right), loaded(time.Minute), label("disk", "ssd")
	small := func(c ...change) *cluster.Node { return gpuNode("small", 6, append([]change{has, used}, c...)...) }
	mid := func(c ...change) *cluster.Node { return gpuNode("mid", 12, append([]change{has}, c...)...) }
	pc := func(c ...change) *cluster.Node { return gpuNode("pc", 24, c...) }

	for name, c := range map[string]struct {
		want  cluster.Desired
		nodes nodes
		done  string
	}{
		"twice the VRAM":             {want(2), nodes{small(), mid(), pc()}, "fetch pc, remove small"},
		"a PC that sleeps":           {want(2), nodes{small(), mid(), pc(intermittent)}, "fetch pc"},
		"both are originals":         {want(2), nodes{small(addedByUser), mid(addedByUser), pc()}, "fetch pc"},
		"partly on the CPU":          {want(2), nodes{gpuNode("a", 4, has, used), gpuNode("b", 0, has), gpuNode("pc", 6)}, "fetch pc, remove b"},
		"a little more VRAM":         {want(2), nodes{small(), mid(), gpuNode("pc", 16)}, ""},
		"two GPUs of the old size":   {want(2), nodes{small(), mid(), gpuNode("pc", 12, secondGPU)}, ""},
		"much unified memory":        {want(2), nodes{small(), mid(), gpuNode("mac", 0, mac)}, ""},
		"nobody uses it":             {want(2), nodes{gpuNode("small", 6, has), mid(), pc()}, ""},
		"one replica":                {want(1), nodes{small(), pc()}, ""},
		"pinned":                     {want(2, pinned), nodes{small(), mid(), pc()}, ""},
		"named nodes":                {want(2, only("small", "mid")), nodes{small(), mid(), pc()}, ""},
		"labels":                     {want(2, labelled("disk", "ssd")), nodes{small(ssd), mid(ssd), pc()}, ""},
		"a battery":                  {want(2), nodes{small(), mid(), pc(drawsBattery)}, ""},
		"a battery, and too few":     {want(2), nodes{small(), gpuNode("x", 0, deletedBy(cluster.ByOwner)), pc(drawsBattery)}, ""},
		"a full disk":                {want(2), nodes{small(), mid(), pc(disk(gb))}, ""},
		"its owner deleted it":       {want(2), nodes{small(), mid(), pc(deletedBy(cluster.ByOwner))}, ""},
		"an operator removed it":     {want(2), nodes{small(), mid(), pc(deletedBy(cluster.ByOperator))}, ""},
		"an upgrade removes nothing": {want(2), nodes{small(), mid(release("0.10.0")), pc(has, intermittent)}, ""},
		"a game removes nothing":     {want(2), nodes{small(), mid(), pc(has, reserved)}, ""},
		"a game, and an unknown GPU": {want(2), nodes{small(), node("x", has, unknownGPU), pc(has, reserved)}, ""},
		"only one extra replica":     {want(2), nodes{small(), mid(), pc(has, intermittent), gpuNode("rig", 32, has, intermittent)}, "remove pc"},
	} {
		if got := settle(t, c.want, c.nodes); got != c.done {
			t.Errorf("%s: got %q, want %q", name, got, c.done)
		}
	}
}

func TestTheReplicaOnABetterGPUIsNoRepairAndIsExplained(t *testing.T) {
	pc := gpuNode("pc", 24, intermittent)
	nodes := []*cluster.Node{gpuNode("a", 8, with(right), loaded(time.Minute)), gpuNode("b", 8, with(right)), pc}

	plan := placement.Plan(placement.Config{}, input(want(2), nodes...))
	if len(plan) != 1 || plan[0].Repairs() || !strings.Contains(plan[0].Why, "better GPU") {
		t.Errorf("got the plan %+v, want one fetch for a better GPU that is no repair", plan)
	}

	with(right)(pc)
	kept := placement.Kept(placement.Config{}, input(want(2), nodes...), want(2))
	if len(kept) != 1 || kept[0].Node != pc || !kept[0].Removable {
		t.Errorf("got the kept replicas %+v, want a removable one on pc", kept)
	}
}

// drawGPUHome returns a model that has its desired replicas, on random nodes with all kinds of GPUs.
func drawGPUHome(r *rand.Rand) (cluster.Desired, []*cluster.Node) {
	w := want(cluster.Replicas(2+r.IntN(2)), labelled("disk", "ssd"))
	sizes := []int64{0, 2, 4, 6, 8, 12, 16, 24, 48}
	plain := func(*cluster.Node) {}
	ofHolders := []change{plain, plain, plain, addedByUser, addedByUser, addedByUser, mac}
	ofOthers := []change{plain, plain, plain, plain, mac, disk(gb), label("disk", "hdd"), deletedBy(cluster.ByOperator)}

	var nodes []*cluster.Node
	for i := range int(w.Replicas) + 1 + r.IntN(4) {
		n := gpuNode(fmt.Sprint("n", i), sizes[r.IntN(len(sizes))], label("disk", "ssd"), label("zone", fmt.Sprint(r.IntN(5)/4)))

		// The first node stays on, so that no absence needs a repair.
		n.Intermittent = i > 0 && r.IntN(3) > 0
		traits := ofOthers
		if i < int(w.Replicas) {
			with(right)(n)
			traits = ofHolders
		}
		traits[r.IntN(len(traits))](n)
		nodes = append(nodes, n)
	}
	return w, nodes
}

// drawHour has the nodes sleep, play, run on battery and use the model. In a calm hour, all are free and the model is in use.
func drawHour(r *rand.Rand, nodes []*cluster.Node, isCalm bool) {
	happens := func() bool { return !isCalm && r.IntN(4) == 0 }
	for _, n := range nodes {
		n.Condition = cluster.Alive
		n.LastSeen = now.Add(-8 * time.Hour)
		if n.Intermittent && happens() {
			n.Condition = cluster.Dead
		}

		n.OnBattery = happens()
		n.Unavailable = ""
		if happens() {
			n.Unavailable = "a game"
		}

		n.Loaded = nil
		if len(n.Models) > 0 && !happens() {
			loaded(time.Minute)(n)
		}
	}
}

func mayGetReplica(n *cluster.Node) bool {
	isFree := n.Condition == cluster.Alive && !n.OnBattery && n.Unavailable == ""
	isAllowed := n.Labels["disk"] == "ssd" && len(n.Deletions) == 0
	return isFree && isAllowed && n.DiskFree > gb
}

func TestRandomHomesUseTheirBestGPUAndNeverCopyBack(t *testing.T) {
	testenv.Tier(t, "long")
	const homes, hours, calmHours = 1000, 60, 8
	forBetterGPU := 0
	for seed := range uint64(homes) {
		r := rand.New(rand.NewPCG(seed, 4))
		w, nodes := drawGPUHome(r)
		var done []string

		for hour := range hours {
			drawHour(r, nodes, hour >= hours-calmHours)
			in := input(w, nodes...)
			for _, a := range placement.Plan(placement.Config{RepairAfter: 10 * time.Minute}, in) {
				n := in.View.Node(a.Node)
				done = append(done, fmt.Sprint(a.Kind, " ", n.ID))
				if a.Kind == placement.Remove {
					if m := n.Models[0]; !m.Placed {
						t.Fatalf("seed %d: got %q, want an original to stay", seed, done)
					}
					n.Models = nil
					continue
				}

				if !mayGetReplica(n) || slices.Contains(done, fmt.Sprint("remove ", n.ID)) {
					t.Fatalf("seed %d: got %q (%s), want no copy to a node that is not free or has lost its replica", seed, done, a.Why)
				}
				if strings.Contains(a.Why, "better GPU") {
					forBetterGPU++
				}
				with(right)(n)
			}
		}
		checkBestGPUHasReplica(t, seed, w, nodes)
	}

	if forBetterGPU < homes/10 {
		t.Errorf("got %d copies to a better GPU, want at least %d to prove anything", forBetterGPU, homes/10)
	}
}

func checkBestGPUHasReplica(t *testing.T, seed uint64, w cluster.Desired, nodes []*cluster.Node) {
	t.Helper()
	replicas := input(w, nodes...).View.Replicas("m:latest")
	if len(replicas) < int(w.Replicas) {
		t.Fatalf("seed %d: got %d replicas, want at least %d", seed, len(replicas), w.Replicas)
	}

	// A GPU of 6 GB is the smallest that the model fits on.
	enough := int64(6 * gb)
	cameThroughCluster := false
	for _, r := range replicas {
		enough = max(enough, 2*r.Node.Room.Fast.Total)
		cameThroughCluster = cameThroughCluster || r.Model.Placed
	}
	for _, n := range nodes {
		isPassedOver := len(n.Models) == 0 && mayGetReplica(n) && n.VRAM().Total >= enough
		if isPassedOver && cameThroughCluster {
			t.Fatalf("seed %d: got no replica on %s, want one on a GPU that is twice as large as the others", seed, n.ID)
		}
	}
}
