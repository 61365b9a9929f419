package control

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAModelIsAvailableUnlessEachReplicaHasAnOutage(t *testing.T) {
	holder := func(name string) *cluster.Node {
		return &cluster.Node{
			ID: cluster.NodeID(name), Name: name, Condition: cluster.Alive, State: cluster.Active,
			Engine: &cluster.Engine{Condition: cluster.EngineReady}, Models: []cluster.Model{{Name: "q"}},
		}
	}
	sleep := func(n *cluster.Node) { n.Condition, n.Asleep = cluster.Dead, true }

	for _, c := range []struct {
		name   string
		change func(*cluster.Node)
		want   cluster.Outage
	}{
		{"healthy", func(*cluster.Node) {}, ""},
		{"suspect", func(n *cluster.Node) { n.Condition = cluster.Suspect }, ""},
		{"engine starting", func(n *cluster.Node) { n.Engine.Condition = cluster.EngineStarting }, ""},
		{"asleep", sleep, ""},
		{"asleep without a way to wake it", func(n *cluster.Node) { sleep(n); n.NoWake = "no neighbour" }, cluster.OutageAway},
		{"asleep and drained", func(n *cluster.Node) { sleep(n); n.State = cluster.Drained }, cluster.OutageAway},
		{"intermittent", func(n *cluster.Node) { n.Condition, n.Intermittent = cluster.Dead, true }, cluster.OutageAway},
		{"shut down", func(n *cluster.Node) { n.Condition, n.Leaving = cluster.Dead, true }, cluster.OutageAway},
		{"dead", func(n *cluster.Node) { n.Condition = cluster.Dead }, cluster.OutageOffline},
		{"stopping", func(n *cluster.Node) { n.State, n.Leaving = cluster.Draining, true }, cluster.OutageStopping},
		{"drained", func(n *cluster.Node) { n.State = cluster.Drained }, cluster.OutageDrained},
		{"reserved", func(n *cluster.Node) { n.Unavailable = "a game" }, cluster.OutageReserved},
		{"engine down", func(n *cluster.Node) { n.Engine.Condition = cluster.EngineDown }, cluster.OutageEngineOffline},
		{"split without its lenders", func(n *cluster.Node) { n.Models[0].CannotRun = true }, cluster.OutageCannotRun},
	} {
		t.Run(c.name, func(t *testing.T) {
			pc := holder("pc")
			c.change(pc)

			alone := collectModels(cluster.NewView("", time.Time{}, []*cluster.Node{pc}), cluster.NewState())[0]
			if got := alone.Replicas[0].Outage; got != c.want || alone.Available != (c.want == "") {
				t.Errorf("got the outage %q and available: %t, want the outage %q", got, alone.Available, c.want)
			}

			withTwo := collectModels(cluster.NewView("", time.Time{}, []*cluster.Node{pc, holder("nas")}), cluster.NewState())[0]
			if !withTwo.Available {
				t.Error("got an unavailable model, want it available on the second node")
			}
		})
	}
}

func TestAModelIsAvailableIfARequestFindsAnotherWay(t *testing.T) {
	lender := func(noWake string) func(pc, nas *cluster.Node) {
		return func(pc, nas *cluster.Node) {
			pc.Models[0].CannotRun = true
			nas.Lends, nas.Condition, nas.Asleep, nas.NoWake = &cluster.Lends{}, cluster.Dead, true, noWake
		}
	}
	provider := func(fallback cluster.Fallback) func(pc, nas *cluster.Node) {
		return func(pc, nas *cluster.Node) {
			pc.Unavailable = "a game"
			engine := &cluster.Engine{Name: "spare", Condition: cluster.EngineReady, Fallback: &fallback}
			nas.OtherEngines = []cluster.EngineState{{Engine: engine, Models: pc.Models}}
		}
	}

	for _, c := range []struct {
		name   string
		change func(pc, nas *cluster.Node)
		caller cluster.Caller
		want   bool
	}{
		{name: "a sleeping lender", change: lender(""), want: true},
		{name: "a lender that cannot be woken", change: lender("no neighbour")},
		{name: "a fallback provider", change: provider(cluster.Fallback{}), want: true},
		{name: "a closed fallback provider", change: provider(cluster.Fallback{Closed: true})},
		{name: "a key without fallback providers", change: provider(cluster.Fallback{}), caller: cluster.Caller{NoFallback: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			pc := &cluster.Node{
				ID: "pc", Name: "pc", Condition: cluster.Alive, State: cluster.Active,
				Engine: &cluster.Engine{Condition: cluster.EngineReady}, Models: []cluster.Model{{Name: "q"}},
			}
			nas := &cluster.Node{ID: "nas", Name: "nas", Condition: cluster.Alive, State: cluster.Active}
			c.change(pc, nas)

			shown, _ := shownTo(c.caller, collectModels(cluster.NewView("", time.Time{}, []*cluster.Node{pc, nas}), cluster.NewState()))
			if got := shown.([]api.Model)[0].Available; got != c.want {
				t.Errorf("got available: %t, want %t", got, c.want)
			}
		})
	}
}
