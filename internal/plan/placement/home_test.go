package placement_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func TestReplicasInAHome(t *testing.T) {
	const day = 24 * time.Hour
	type nodes = []*cluster.Node
	nightly := func(n *cluster.Node) { n.Intermittent, n.PresenceFrom = true, "setting" }
	off := func(d time.Duration) change {
		return func(n *cluster.Node) { n.Condition, n.LastSeen = cluster.Dead, now.Add(-d) }
	}
	gone := func(kind cluster.DeletionKind) change {
		return func(n *cluster.Node) { n.Deletions = []cluster.Deletion{{Name: "m:latest", Kind: kind}} }
	}
	unplugged := func(n *cluster.Node) { n.OnBattery = true }
	has, used := with(right), loaded(time.Minute)
	nas := func(c ...change) *cluster.Node { return node("nas", append(c, server)...) }
	laptop := func(c ...change) *cluster.Node { return node("laptop", append(c, server, nightly)...) }
	pc := func(c ...change) *cluster.Node { return node("pc", append(c, oneGPU(24*gb, 24*gb), nightly)...) }
	for name, c := range map[string]struct {
		want  cluster.Desired
		nodes nodes
		plan  string
	}{
		"a holiday":                   {want(2), nodes{nas(has), pc(has, off(21*day)), laptop()}, ""},
		"gone for good":               {want(2), nodes{nas(has), pc(has, off(31*day)), laptop()}, "fetch laptop M"},
		"a silent server":             {want(2), nodes{nas(has, off(time.Hour)), pc(has), laptop()}, "fetch laptop M"},
		"a maintenance":               {want(2), nodes{nas(has, state(cluster.Drained)), pc(has), laptop()}, ""},
		"the only holder is drained":  {want(1), nodes{nas(has, state(cluster.Drained)), laptop()}, "fetch laptop M"},
		"nobody serves it":            {want(1), nodes{nas(), pc(), laptop(has, off(2*day))}, "fetch nas M"},
		"the night's replica stays":   {want(1), nodes{nas(has), pc(has)}, ""},
		"a GPU returns":               {want(2), nodes{nas(has, used), laptop(has), pc()}, "fetch pc M"},
		"the GPU has got it":          {want(2), nodes{nas(has), laptop(has, used), pc(has)}, "remove laptop m:latest"},
		"a game begins then":          {want(2), nodes{nas(has, used), laptop(has), pc(has, reserved)}, ""},
		"a full disk":                 {want(2), nodes{nas(has, used), laptop(has), pc(disk(gb))}, ""},
		"other nodes are named":       {want(2, also("nas", "laptop")), nodes{nas(has, used), laptop(has), pc()}, ""},
		"an operator removed it":      {want(1), nodes{nas(has, used), pc(gone(cluster.ByOperator))}, ""},
		"its owner deleted it":        {want(2), nodes{nas(has, used), laptop(), pc(gone(cluster.ByOwner))}, ""},
		"nor does another GPU get it": {want(2), nodes{nas(has, used), pc(gone(cluster.ByOwner)), node("z", oneGPU(24*gb, 24*gb), nightly)}, ""},
		"a slow node's deletion":      {want(2), nodes{nas(has, used), laptop(gone(cluster.ByOwner)), pc()}, "fetch pc M"},
		"a deletion makes no surplus": {want(2), nodes{nas(has), laptop(has), pc(gone(cluster.ByOwner))}, ""},
		"the last one was deleted":    {want(2), nodes{nas(), pc(gone(cluster.ByOwner))}, ""},
		"a GPU on battery":            {want(2), nodes{nas(has), laptop(), pc(unplugged)}, "fetch laptop M"},
		"only one on mains is left":   {want(3), nodes{nas(has), laptop(has, unplugged), pc(unplugged), node("z", server)}, "fetch z M"},
		"no other can take it":        {want(2), nodes{nas(has), pc(unplugged)}, "fetch pc M"},
		"named on battery":            {want(2, also("pc")), nodes{nas(has), laptop(), pc(unplugged)}, "fetch pc M"},
		"all nodes, one on battery":   {want(cluster.EveryNode), nodes{nas(has), pc(unplugged)}, ""},
		"no move to a battery":        {want(1), nodes{nas(has, used), pc(unplugged)}, ""},
		"a replica on battery stays":  {want(1), nodes{nas(), pc(has, unplugged)}, ""},
		"in doubt":                    {want(2), nodes{nas(has), laptop(), pc(gone(cluster.InDoubt))}, "fetch laptop M"},
	} {
		got := summary(placement.Plan(placement.Config{RepairAfter: 10 * time.Minute}, input(c.want, c.nodes...)))
		if !slices.Equal(got, []string{c.plan}) && (c.plan != "" || len(got) > 0) {
			t.Errorf("%s: planned %v, want %q", name, got, c.plan)
		}
	}
}
