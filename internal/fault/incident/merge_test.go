package incident

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestAnEngineThatCrashesAgainAndAgainIsNoUpdate(t *testing.T) {
	w := newWorld("self", "b")
	for crash := range 5 {
		symptom(w.node("b"), cluster.EngineCrashed, "")
		w.pass(20 * time.Second)
		if calm := w.open() == ""; calm != (crash < manyRecurrences) {
			t.Errorf("after crash %d, open is %q", crash+1, w.open())
		}
		w.node("b").Symptoms = nil
		w.pass(time.Minute)
	}
}

func TestNothingIsOverOrNewBecauseThisMachineSlept(t *testing.T) {
	w := newWorld("self", "b", "c")
	w.dies("b")
	w.pass(time.Minute)
	w.now = w.now.Add(8 * time.Hour)
	w.node("b").Condition = cluster.Alive // not judged yet
	w.node("c").Engine.Condition = cluster.EngineDown
	w.pass(3 * time.Second)
	if w.dies("b"); w.open() != "node_dead b" || len(w.book.closed) > 0 {
		t.Errorf("open is %q, closed are %+v", w.open(), w.book.closed)
	}
}

// TestManySymptomsAreOneIncident shows what is open after each step, and how many incidents there were in the end.
func TestManySymptomsAreOneIncident(t *testing.T) {
	testenv.Tier(t, "long")
	t.Parallel()
	type step struct {
		do   func(*world)
		open string
	}
	dies := func(names ...string) func(*world) { return func(w *world) { w.dies(names...) } }
	returns := func(names ...string) func(*world) { return func(w *world) { w.returns(names...) } }
	for name, tc := range map[string]struct {
		steps []step
		total int
	}{
		"a switch with three machines dies, and one of them is noticed first": {[]step{
			{dies("b"), "node_dead b"},
			{func(w *world) { w.node("b").LastSeen = w.now; w.dies("c", "d") }, "partition b, c and d"},
			{returns("c"), "partition b and d"},
			{returns("b"), "partition d"},
			{returns("d"), ""},
		}, 1},
		"two machines die an hour apart": {[]step{
			{dies("b"), "node_dead b"}, {func(w *world) { w.pass(time.Hour) }, "node_dead b"}, {dies("c"), "node_dead b; node_dead c"},
		}, 2},
		"copies of a dead machine's models cannot be made": {[]step{
			{dies("b"), "node_dead b"},
			{func(w *world) { w.missing = []string{"shared"}; w.pass(time.Hour) }, "node_dead b"},
			{returns("b"), ""},
			{func(w *world) { w.pass(time.Hour) }, "replica_missing"},
			{dies("b"), "node_dead b; replica_missing"},
		}, 3},
		"this machine is cut off": {[]step{
			{dies("b", "c", "d", "e"), "partition self"}, {func(w *world) { w.quorum = false; w.pass(time.Hour) }, "partition self"}, {func(w *world) { w.quorum = true; w.returns("b", "c", "d", "e") }, ""},
		}, 1},
		"this machine is cut off, and another one is dead for long": {[]step{
			{dies("b"), "node_dead b"},
			{func(w *world) { w.pass(time.Hour) }, "node_dead b"},
			{dies("c", "d", "e"), "node_dead b; partition self"},
			{returns("c"), "node_dead b; partition d and e"},
			{returns("d", "e"), "node_dead b"},
		}, 2},
		"this machine is a laptop on the road": {[]step{
			{func(w *world) { w.nodes[0].Intermittent, w.nodes[0].Portable = true, true; w.dies("b", "c", "d", "e") }, ""},
		}, 1},
		"this machine is a laptop, and misses only one node": {[]step{
			{func(w *world) {
				w.nodes[0].Intermittent, w.nodes[0].Portable = true, true
				w.stops("c")
				w.stops("d")
				w.stops("e")
			}, ""},
			{dies("b"), ""},
		}, 1},
		"this machine is a laptop that comes home, and finds the others one by one": {[]step{
			{func(w *world) { w.nodes[0].Intermittent, w.nodes[0].Portable = true, true; w.dies("b", "c", "d", "e") }, ""},
			{func(w *world) { w.pass(time.Hour); w.returns("b"); w.pass(15 * time.Second); w.returns("c", "d", "e") }, ""},
		}, 1},
		"this machine is a PC, and the only witness of a death": {[]step{
			{func(w *world) { w.nodes[0].Intermittent = true; w.stops("c"); w.stops("d"); w.stops("e") }, ""},
			{dies("b"), "partition self"},
		}, 1},
		"this machine is a laptop that has seen a death before it left": {[]step{
			{func(w *world) { w.nodes[0].Intermittent, w.nodes[0].Portable = true, true; w.dies("b") }, "node_dead b"},
			{dies("c", "d", "e"), "node_dead b"},
		}, 2},
		"a cable is broken between two machines": {[]step{
			{func(w *world) { w.dies("b"); w.node("c").PeerAddrs = map[cluster.NodeID][]string{"id-b": {"x"}} }, "partition b"},
		}, 1},
		"a machine whose engine had crashed dies, and returns without its engine": {[]step{
			{func(w *world) { symptom(w.node("b"), cluster.EngineCrashed, ""); w.pass(2 * time.Minute) }, "engine_crashed b"},
			{dies("b"), "node_dead b"},
			{func(w *world) { w.returns("b"); w.pass(time.Minute) }, "engine_crashed b"},
		}, 2},
		"a dead machine is removed":                              {[]step{{dies("b"), "node_dead b"}, {func(w *world) { w.removed["id-b"] = true }, ""}}, 1},
		"a dead machine was stopped properly after it came back": {[]step{{dies("b"), "node_dead b"}, {returns("b"), ""}, {func(w *world) { w.stops("b") }, ""}}, 1},
		"a dead machine is missed after a restart of this node": {[]step{
			{dies("b"), "node_dead b"},
			{func(w *world) {
				n := w.node("b")
				n.Boot, n.Leaving, n.State, n.Condition = 0, true, cluster.Draining, cluster.Suspect
			}, "node_dead b"},
			{func(w *world) { w.node("b").Condition = cluster.Dead }, "node_dead b"},
			{returns("b"), ""},
		}, 1},
		"an engine crashes again and again": {[]step{{func(w *world) {
			for range 20 {
				symptom(w.node("b"), cluster.EngineCrashed, "")
				w.pass(time.Minute)
				w.node("b").Symptoms = nil
				w.pass(time.Minute)
			}
		}, ""}}, 1},
		"a slow engine is not asked any more": {[]step{
			{func(w *world) {
				for _, n := range w.nodes {
					pace(n, 40)
				}
				pace(w.node("b"), 15)
			}, "slow b"},
			{func(w *world) { w.node("b").Paces = nil; w.pass(30 * time.Minute) }, "slow b"},
			{func(w *world) { w.pass(time.Hour) }, ""},
		}, 1},
		"a slow engine is nearly as fast as before": {[]step{
			{func(w *world) {
				for _, n := range w.nodes {
					pace(n, 40)
				}
				pace(w.node("b"), 15)
			}, "slow b"},
			{func(w *world) { pace(w.node("b"), 30) }, "slow b"},
			{func(w *world) { pace(w.node("b"), 38) }, ""},
		}, 1},
		"the only engine with a model is slow for long": {[]step{
			{func(w *world) { pace(w.node("b"), 15); w.pass(4 * time.Minute) }, ""}, {func(w *world) { w.pass(2 * time.Minute) }, "slow b"},
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld("self", "b", "c", "d", "e")
			w.pass(time.Minute)
			for i, s := range tc.steps {
				s.do(w)
				w.pass(20 * time.Second)
				if w.open() != s.open {
					t.Errorf("after step %d, open is %q, want %q", i+1, w.open(), s.open)
				}
			}
			if all := w.book.list(); len(all) != tc.total {
				t.Errorf("there were %d incidents, want %d: %+v", len(all), tc.total, all)
			}
		})
	}
}

// TestKilledNodesAreNoFailedNetwork: machines that refuse a connection can be reached.
func TestKilledNodesAreNoFailedNetwork(t *testing.T) {
	w := newWorld("self", "b", "c")
	w.pass(time.Minute)
	w.dies("b", "c")
	w.node("b").Cause, w.node("c").Cause, w.quorum = cluster.CauseRefused, cluster.CauseRefused, false
	w.pass(2 * time.Minute)
	if open := w.open(); open != "node_dead b; node_dead c" {
		t.Errorf("%s", open)
	}
	if text := w.book.list()[0].Cluster; !strings.HasSuffix(text, "must wait until the cluster has a quorum again") {
		t.Error(text)
	}
	for _, n := range w.nodes[1:] { // this node restarts
		n.Boot, n.Leaving, n.Why = 0, true, "stopped"
	}
	w.quorum = true // after a recovery
	w.pass(time.Minute)
	if open := w.open(); open != "node_dead b; node_dead c" || strings.Contains(w.book.list()[0].Cluster, "wait") {
		t.Errorf("after a restart: %s", open)
	}
}

func TestWhatWasUnusualBeforeAFaultStandsInItsTimeline(t *testing.T) {
	w := newWorld("self", "b", "c")
	w.node("b").Unusual = []string{"2 GB of memory are free,\x1b which is unusual"}
	w.pass(time.Minute)
	if open := w.open(); open != "" {
		t.Errorf("what is only unusual is no fault: %s", open)
	}
	symptom(w.node("b"), cluster.EngineCrashed, "")
	w.pass(time.Minute)
	all := w.book.list()
	for _, i := range all {
		if !slices.ContainsFunc(i.Timeline, func(e cluster.IncidentEvent) bool { return e.Text == "b: 2 GB of memory are free, which is unusual" }) {
			t.Errorf("%+v", i.Timeline)
		}
	}
	if len(all) != 1 {
		t.Errorf("%d incidents", len(all))
	}
}
