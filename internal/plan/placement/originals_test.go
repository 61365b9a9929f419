package placement_test

import (
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// withConsents returns the input after an update, which may replace each original.
func withConsents(w cluster.Desired, nodes ...*cluster.Node) (cluster.Desired, placement.Input) {
	for _, n := range nodes {
		for _, m := range n.Models {
			w.Replaces = append(w.Replaces, cluster.ConsentTo(n.ID, m))
		}
	}
	return w, input(w, nodes...)
}

func TestAnOriginalIsUpdatedWithConsentAndNeverRemoved(t *testing.T) {
	type nodes = []*cluster.Node
	current, old := with(right), with(wrong)
	gpu := func(c ...change) *cluster.Node { return node("gpu", append(c, oneGPU(24*gb, 24*gb))...) }
	slow := func(id string, c ...change) *cluster.Node { return node(id, append(c, server)...) }
	unplugged := func(n *cluster.Node) { n.OnBattery = true }

	for name, c := range map[string]struct {
		want  cluster.Desired
		nodes nodes
		plan  []string
	}{
		"it counts":                  {want(1), nodes{slow("a"), slow("b", current, addedByUser)}, nil},
		"an equal one goes instead":  {want(1), nodes{slow("a", current), slow("b", current, addedByUser)}, []string{"remove a m:latest"}},
		"it is no surplus":           {want(1), nodes{slow("a", current, addedByUser), slow("b", current, addedByUser)}, nil},
		"its node is excluded":       {want(1, only("a")), nodes{slow("a", current), slow("b", current, addedByUser)}, nil},
		"the named node gets one":    {want(1, only("a")), nodes{slow("a"), slow("b", current, addedByUser)}, []string{"fetch a M"}},
		"the GPU keeps its replica":  {want(2), nodes{slow("a", current, addedByUser), slow("b", current, addedByUser), gpu(current)}, nil},
		"the GPU gets a new version": {want(1), nodes{slow("a", current, addedByUser), gpu(old)}, []string{"fetch gpu M"}},

		"updated, though not chosen":  {want(1), nodes{slow("a", current), slow("b", old, addedByUser)}, []string{"fetch b M"}},
		"updated before an equal one": {want(1), nodes{slow("a", old), slow("b", old, addedByUser)}, []string{"fetch b M"}},
		"updated, though not named":   {want(1, only("a")), nodes{slow("a", current), slow("b", old, addedByUser)}, []string{"fetch b M"}},
		"updated without the label": {
			want(cluster.EveryNode, labelled("k", "v")),
			nodes{slow("a", current, label("k", "v")), slow("b", old, addedByUser)},
			[]string{"fetch b M"},
		},
		"on battery":              {want(2), nodes{slow("a", current), slow("b", old, addedByUser, unplugged)}, nil},
		"named and on battery":    {want(2, also("b")), nodes{slow("a", current), slow("b", old, addedByUser, unplugged)}, []string{"fetch b M"}},
		"excluded and reserved":   {want(1, only("a")), nodes{slow("a", current), slow("b", old, addedByUser, reserved)}, nil},
		"excluded and on battery": {want(1, only("a")), nodes{slow("a", current), slow("b", old, addedByUser, unplugged)}, nil},
		"excluded and full":       {want(1, only("a")), nodes{slow("a", current), slow("b", old, addedByUser, disk(gb))}, nil},
	} {
		_, in := withConsents(c.want, c.nodes...)
		got := summary(placement.Plan(placement.Config{}, in))
		if !slices.Equal(got, c.plan) {
			t.Errorf("%s: planned %v, want %v", name, got, c.plan)
		}
	}
}

func TestAReplicaIsNotFetchedOverTheChangedFilesOfAnOriginal(t *testing.T) {
	b := node("b", named("mine:latest", wrong, 4*gb), addedByUser, with(right), damaged)
	expect(t, input(want(2), node("a", with(right)), b))
}

func TestAnExcludedReplicaGetsAnUpdateButDoesNotStandInForANamedNode(t *testing.T) {
	w, in := withConsents(want(1, only("a")), node("a", condition(cluster.Dead)), node("b", with(wrong), addedByUser))

	got, _, err := placement.Choose(placement.Config{}, in, w, 4*gb, nil)
	if !slices.Equal(got, []cluster.NodeID{"b"}) || err == nil {
		t.Errorf("chose %v with the error %v, want b and an error about a", got, err)
	}
}
