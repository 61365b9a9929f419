package placement_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// missingOnLast returns the models that are suggested for the last node. The others have been members for a year.
func missingOnLast(in placement.Input, last *cluster.Node, joined time.Time) string {
	for _, n := range in.View.Nodes {
		in.State.Members[n.ID] = cluster.Member{ID: n.ID, Serial: 1, JoinedAt: now.AddDate(-1, 0, 0)}
	}
	in.State.Members[last.ID] = cluster.Member{ID: last.ID, Serial: 2, JoinedAt: joined}
	return strings.Join(slices.Sorted(maps.Keys(placement.MissingOnNewNodes(placement.Config{}, in))), " ")
}

func TestWhatANewNodeLacks(t *testing.T) {
	type nodes = []*cluster.Node
	var unplaced cluster.Desired
	old := func(c ...change) *cluster.Node { return gpuNode("old", 12, append([]change{with(right)}, c...)...) }
	pc := func(c ...change) *cluster.Node { return gpuNode("pc", 24, c...) }
	nas := gpuNode("nas", 0, with(right))
	favourite := func(n *cluster.Node) {
		named("z:latest", wrong, 4*gb)(n)
		n.LastUsed = []cluster.Use{{Name: "z:latest", At: now}}
	}

	for name, c := range map[string]struct {
		placed cluster.Desired
		nodes  nodes
		want   string
	}{
		"a machine's own models":  {unplaced, nodes{old(favourite, addedByUser), pc()}, "m:latest z:latest"},
		"disk space for one":      {unplaced, nodes{old(favourite), pc(disk(10 * gb))}, "z:latest"},
		"an idle model":           {want(2), nodes{old(), nas, pc()}, "m:latest"},
		"an equal GPU":            {want(2), nodes{old(loaded(time.Minute)), nas, gpuNode("pc", 12)}, "m:latest"},
		"it follows by itself":    {want(2), nodes{old(loaded(time.Minute)), nas, pc()}, ""},
		"a replica is due anyway": {want(2), nodes{old(), pc()}, ""},
		"it is on its way":        {want(1), nodes{old(), pc(fetching("m", right))}, ""},
		"other nodes are named":   {want(1, only("old")), nodes{old(), pc()}, ""},
		"a much smaller GPU":      {unplaced, nodes{old(), gpuNode("pc", 6)}, ""},
		"no GPU":                  {unplaced, nodes{nas, gpuNode("pc", 0)}, ""},
		"a battery":               {unplaced, nodes{old(), pc(drawsBattery)}, ""},
		"it was removed there":    {want(1), nodes{old(), pc(deletedBy(cluster.ByOperator))}, ""},
		"the name is taken there": {want(1), nodes{old(), pc(with(wrong), addedByUser)}, ""},
		"the name is ambiguous":   {unplaced, nodes{old(), gpuNode("b", 8, with(wrong)), pc()}, ""},
		"no node can send it":     {unplaced, nodes{old(condition(cluster.Dead)), pc()}, ""},
	} {
		if got := missingOnLast(input(c.placed, c.nodes...), c.nodes[len(c.nodes)-1], now); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestANewNodeLacksOnlyEarlierModelsAndOnlyForAWeek(t *testing.T) {
	pc := gpuNode("pc", 24)
	in := input(want(1), gpuNode("old", 12, with(right)), pc)
	if got := missingOnLast(in, pc, now.Add(-2*time.Hour)); got != "" {
		t.Errorf("got %q, want no model that was pulled after the join", got)
	}

	for days, want := range map[int]string{6: "m:latest", 7: ""} {
		in.Now = now.AddDate(0, 0, days)
		if got := missingOnLast(in, pc, now); got != want {
			t.Errorf("after %d days: got %q, want %q", days, got, want)
		}
	}
}
