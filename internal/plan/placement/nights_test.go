package placement_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func intermittent(n *cluster.Node) { n.Intermittent = true }

// upgraded makes it a node that has run this version for so long.
func upgraded(ago time.Duration) change {
	return func(n *cluster.Node) {
		n.PresenceFrom = cluster.FromHistory
		n.CoversNightsSince = now.Add(-ago)
	}
}

// settle carries out plans until one is empty, and returns their actions.
func settle(t *testing.T, w cluster.Desired, nodes []*cluster.Node) string {
	t.Helper()
	var done []string
	for len(done) < 20 {
		in := input(w, nodes...)
		plan := placement.Plan(placement.Config{RepairAfter: 10 * time.Minute}, in)
		if len(plan) == 0 {
			return strings.Join(done, ", ")
		}
		for _, a := range plan {
			n := in.View.Node(a.Node)
			n.Models = nil
			if a.Kind == placement.Fetch {
				with(a.Digest)(n)
			}
			done = append(done, fmt.Sprint(a.Kind, " ", a.Node))
		}
	}
	t.Fatalf("the plans do not end: %v", done)
	return ""
}

func TestAModelCanBeUsedAtNight(t *testing.T) {
	type nodes = []*cluster.Node
	has, used, current := with(right), loaded(time.Minute), upgraded(24*time.Hour)
	kind := func(id string, usual ...change) func(...change) *cluster.Node {
		return func(more ...change) *cluster.Node { return node(id, slices.Concat(usual, more)...) }
	}
	nas := kind("nas", server, current)
	pc := kind("pc", oneGPU(24*gb, 24*gb), current, intermittent)
	laptop := kind("laptop", oneGPU(8*gb, 8*gb), current, intermittent)
	slow := kind("slow", server, current, intermittent)
	proven := func(n *cluster.Node) { n.StaysOn = true }
	removed := func(n *cluster.Node) { n.Deletions = []cluster.Deletion{{Name: "m:latest", Kind: cluster.ByOperator}} }
	gpu := label("gpu", "yes")
	for name, c := range map[string]struct {
		want  cluster.Desired
		nodes nodes
		done  string
	}{
		"a new model":                  {want(2), nodes{nas(), pc(), laptop()}, "fetch pc, fetch nas"},
		"three replicas":               {want(3), nodes{nas(), pc(), laptop(), slow()}, "fetch pc, fetch laptop, fetch nas"},
		"a user's copy on the PC":      {want(2), nodes{nas(), pc(has, addedByUser, used), laptop()}, "fetch nas"},
		"a user's copy on the laptop":  {want(2), nodes{nas(), pc(), laptop(has, addedByUser, used)}, "fetch pc, fetch nas"},
		"the NAS is as fast":           {want(2), nodes{nas(oneGPU(12*gb, 12*gb)), pc(), laptop(has, addedByUser)}, "fetch nas"},
		"the NAS comes later":          {want(2), nodes{nas(), pc(has, used), laptop(has)}, "fetch nas"},
		"it replaces a slow node":      {want(2), nodes{nas(), pc(has), slow(has, used)}, "fetch nas, remove slow"},
		"a faster node comes later":    {want(2), nodes{nas(has, used), pc(), slow(has, addedByUser)}, "fetch pc"},
		"days of uptime count":         {want(2), nodes{kind("new", server, current)(), nas(proven, memory(8*gb, gb), server), pc(has)}, "fetch nas"},
		"a GPU that stays on":          {want(2), nodes{nas(), kind("rig", oneGPU(48*gb, 48*gb), current)(), pc()}, "fetch rig, fetch pc"},
		"the NAS is too small":         {want(2), nodes{nas(memory(2*gb, gb), server), pc(), laptop()}, "fetch pc, fetch laptop"},
		"its disk is full":             {want(2), nodes{nas(disk(gb)), pc(), laptop()}, "fetch pc, fetch laptop"},
		"one replica":                  {want(1), nodes{nas(), pc(), laptop()}, "fetch pc"},
		"named nodes":                  {want(2, only("pc", "laptop")), nodes{nas(), pc(), laptop()}, "fetch pc, fetch laptop"},
		"labels":                       {want(2, labelled("gpu", "yes")), nodes{nas(), pc(gpu), laptop(gpu)}, "fetch pc, fetch laptop"},
		"it was removed from the NAS":  {want(2), nodes{nas(removed), kind("other", server, current)(), pc(has), laptop(has)}, ""},
		"it is older than the upgrade": {want(2), nodes{nas(upgraded(time.Minute)), pc(has), laptop(has)}, ""},
		"the NAS reports no time":      {want(2), nodes{node("nas", server), pc(has), laptop(has)}, ""},
		"no holder is up":              {want(2), nodes{nas(), pc(has, condition(cluster.Suspect)), laptop(has, condition(cluster.Suspect))}, ""},
	} {
		if got := settle(t, c.want, c.nodes); got != c.done {
			t.Errorf("%s: %q, want %q", name, got, c.done)
		}
	}
}

func TestAReplicaForTheNightIsNoRepair(t *testing.T) {
	in := input(want(2), node("nas", upgraded(2*time.Hour)), node("a", with(right), intermittent), node("b", with(right), intermittent))
	expect(t, in, "fetch nas M")
	if got := placement.UnderReplicated(placement.Config{}, in); got != nil {
		t.Errorf("%v count as missing", got)
	}
}

// An idle model that is older than CoversNightsSince and has its desired replicas stays on whichever nodes they are.
func TestAnUpgradeMovesNoReplica(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 3))
		var nodes []*cluster.Node
		for i := range 2 + r.IntN(7) {
			total := int64(4<<r.IntN(6)) * gb
			n := node(fmt.Sprint("n", i), memory(total, r.Int64N(total)), disk(r.Int64N(500*gb)), server, label("zone", fmt.Sprint(r.IntN(2))))
			if vram := int64(r.IntN(4)) * 8 * gb; vram > 0 {
				oneGPU(vram, r.Int64N(vram))(n)
			}
			n.Intermittent = r.IntN(3) > 0
			n.StaysOn = !n.Intermittent && r.IntN(2) == 0
			n.Engine.Version = fmt.Sprintf("0.%d.0", 30+r.IntN(15))
			n.PresenceFrom = cluster.FromHistory
			if r.IntN(4) > 0 {
				upgraded(time.Duration(r.IntN(59)) * time.Minute)(n)
			}
			nodes = append(nodes, n)
		}
		state := cluster.NewState()
		for m := range 1 + r.IntN(8) {
			replicas := 1 + r.IntN(min(3, len(nodes)))
			state.Models[nameOf(m)] = cluster.Desired{Name: nameOf(m), Digest: digestOf(m, 0), Replicas: cluster.Replicas(replicas)}
			for _, i := range r.Perm(len(nodes))[:replicas] {
				n := nodes[i]
				named(nameOf(m), digestOf(m, 0), sizeOf(m))(n)
				n.Models[len(n.Models)-1].Placed = r.IntN(3) > 0
				n.Models[len(n.Models)-1].Requires = "0.40.0"
			}
		}
		in := placement.Input{View: cluster.NewView("n0", now, nodes), State: state, Now: now}
		if plan := placement.Plan(placement.Config{RepairAfter: 10 * time.Minute}, in); len(plan) > 0 {
			t.Fatalf("seed %d: %v", seed, summary(plan))
		}
	}
}
