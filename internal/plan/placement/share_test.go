package placement_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// small has the disk space to fetch m, which would take more than a quarter of it.
func small(id string, changes ...change) *cluster.Node {
	return node(id, append([]change{disk(12 * gb)}, changes...)...)
}

func counted(w *cluster.Desired)    { w.Counted = true }
func sharedAddress(n *cluster.Node) { n.SharedAddress = true }

func TestReplicasThatNobodyAskedForTakeAQuarterOfADisk(t *testing.T) {
	type nodes = []*cluster.Node
	a := func() *cluster.Node { return node("a", with(right), addedByUser) }
	other := named("other:latest", wrong, 2*gb)
	twins := func(n *cluster.Node) {
		for _, name := range []string{"x:latest", "y:latest"} {
			n.Models = append(n.Models, cluster.Model{Name: name, Digest: name, Size: 2 * gb, Shared: 2 * gb, Blob: "cc", Placed: true})
		}
	}
	baseIsOriginal := func(n *cluster.Node) { n.Models[1].Placed = false }

	for name, c := range map[string]struct {
		want  cluster.Desired
		nodes nodes
		plan  string
	}{
		"a quarter":                   {want(2), nodes{a(), node("b", disk(16*gb))}, "fetch b M"},
		"more than a quarter":         {want(2), nodes{a(), small("b")}, ""},
		"another node has room":       {want(2), nodes{a(), small("b", oneGPU(24*gb, 24*gb)), node("c", server)}, "fetch c M"},
		"managed replicas count":      {want(2), nodes{a(), node("b", other, disk(21*gb))}, ""},
		"their space counts too":      {want(2), nodes{a(), node("b", other, disk(22*gb))}, "fetch b M"},
		"originals do not count":      {want(2), nodes{a(), node("b", other, addedByUser, disk(16*gb))}, "fetch b M"},
		"shared weights count":        {want(2), nodes{a(), node("b", twins, disk(21*gb))}, ""},
		"shared weights count once":   {want(2), nodes{a(), node("b", twins, disk(22*gb))}, "fetch b M"},
		"an original has the weights": {want(2), nodes{a(), node("b", twins, baseIsOriginal, disk(16*gb))}, "fetch b M"},
		"an unknown disk":             {want(2), nodes{a(), node("b", disk(0))}, "fetch b M"},

		"the first replica":      {want(2), nodes{small("a"), small("b")}, "fetch a M"},
		"an update":              {want(2), nodes{a(), small("b", with(wrong))}, "fetch b M"},
		"an added node":          {want(2, also("a", "b")), nodes{a(), small("b")}, "fetch b M"},
		"a listed node":          {want(2, only("a", "b")), nodes{a(), small("b")}, "fetch b M"},
		"a user gave the count":  {want(2, counted), nodes{a(), small("b")}, "fetch b M"},
		"three replicas":         {want(3), nodes{a(), small("b"), small("c")}, "fetch b M, fetch c M"},
		"every node":             {want(cluster.EveryNode), nodes{a(), small("b")}, "fetch b M"},
		"a shared address":       {want(2), nodes{a(), small("b", sharedAddress)}, "fetch b M"},
		"an existing one stays":  {want(2), nodes{a(), small("b", with(right), other), node("c")}, ""},
		"a running fetch counts": {want(2), nodes{a(), small("b", fetching("m", right)), node("c")}, ""},
	} {
		if got := strings.Join(summary(placement.Plan(placement.Config{}, input(c.want, c.nodes...))), ", "); got != c.plan {
			t.Errorf("%s: planned %q, want %q", name, got, c.plan)
		}
	}
}

func TestAUsersCountDoesNotCoverAnExtraReplica(t *testing.T) {
	for free, wanted := range map[int64][]string{12 * gb: {}, 16 * gb: {"fetch pc M"}} {
		in := input(want(2, counted),
			gpuNode("a", 6, with(right), loaded(time.Minute)), gpuNode("b", 6, with(right)), gpuNode("pc", 24, intermittent, disk(free)))
		if got := summary(placement.Plan(placement.Config{}, in)); !slices.Equal(got, wanted) {
			t.Errorf("%d bytes free: planned %v, want %v", free, got, wanted)
		}
	}
}

func TestAPullSaysWhyItsModelGetsNoSecondReplica(t *testing.T) {
	type nodes = []*cluster.Node
	const warning = "M gets no second replica (b: the copies would take more than a quarter of its 12 GB of free disk space): " +
		"to get one anyway, run `ollamamax place M --replicas 2`"

	for name, c := range map[string]struct {
		want     cluster.Desired
		nodes    nodes
		replicas int
		warning  string
	}{
		"before the download":   {want(2), nodes{small("a"), small("b")}, 1, warning},
		"after the download":    {want(2), nodes{small("a", with(right), addedByUser), small("b")}, 1, warning},
		"another node has room": {want(2), nodes{small("a", with(right)), small("b"), node("c")}, 2, ""},
		"another reason":        {want(2), nodes{small("a"), small("b", reserved)}, 1, ""},
		"one node":              {want(2), nodes{small("a")}, 1, ""},
		"one replica":           {want(1), nodes{small("a"), small("b")}, 1, ""},
	} {
		in := input(cluster.Desired{}, c.nodes...)
		chosen, _, _ := placement.Choose(placement.Config{}, in, c.want, 4*gb, nil)
		got := strings.Join(placement.Warnings(placement.Config{}, in, c.want, 4*gb, nil, chosen), "\n")
		if len(chosen) != c.replicas || got != c.warning {
			t.Errorf("%s: got %v and %q, want %d nodes and %q", name, chosen, got, c.replicas, c.warning)
		}
	}
}
