package schedule

import (
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// reporting returns the Schedulers of a node with a main engine and the engine "box", and of another node.
func reporting(t *testing.T, models ...string) (own, other *Scheduler) {
	node := ready("a", models...)
	for _, m := range models {
		loaded(node, m, 0)
	}
	box := loaded(ready("a", "m"), "m", 0).EngineState
	box.Engine.Name = "box"
	node.OtherEngines = []cluster.EngineState{box}
	from := func(self cluster.NodeID) *Scheduler {
		v := cluster.NewView(self, time.Time{}, []*cluster.Node{node, ready("b")})
		s := scheduling(t, Default(), DefaultQueue(), func() *cluster.View { return v })
		s.refreshView(time.Now())
		return s
	}
	return from("a"), from("b")
}

func TestAReportCarriesLargeNumbersAndKeepsItsShortEntries(t *testing.T) {
	own, other := reporting(t, "m")
	own.deps.Busy = func(engine string) int { return 7 * len(engine) }
	main := cluster.EngineID{Node: "a"}
	p := own.engineState(main).statsOf("m:latest")
	p.busy, p.limit, p.extra = 300, 256, 200
	report := own.Slots()

	other.ApplyHeartbeat("a", 300, report)
	if got := other.engineState(main).statsOf("m:latest"); got.others != 300 || got.limit != 256 || got.extra != 200 {
		t.Errorf("%d requests, limit %d, %d probes", got.others, got.limit, got.extra)
	}
	if got := other.engineState(cluster.EngineID{Node: "a", Name: "box"}).statsOf("m:latest"); !got.reported || got.limit != 1 {
		t.Errorf("the other engine: reported %v, limit %d", got.reported, got.limit)
	}
	if busy := other.OthersBusy("a", report); len(busy) != 1 || busy["box"] != 21 {
		t.Errorf("busy: %v", busy)
	}
	// This reads only the short entry of each model.
	var values []string
	for at := 0; at+6 <= len(report); at += 6 {
		if report[at:at+4] == nameDigest("", "m:latest") {
			values = append(values, report[at+4:at+6])
		}
	}
	if len(values) != 1 || values[0] != "\xff\xff" {
		t.Errorf("the short entry has %q, want 255 requests, 127 slots and a probe", values)
	}
}

func TestAReportHasTheBusyModelsIfNotAllFit(t *testing.T) {
	var models []string
	for i := range 2 * maxEntries {
		models = append(models, fmt.Sprint("m", i))
	}
	own, _ := reporting(t, append(models, "z")...)
	own.engineState(cluster.EngineID{Node: "a"}).statsOf("z:latest").busy = 1
	report := own.Slots()
	if _, found := findEntry(report, "", "z:latest"); !found || len(report) != entrySize*maxEntries {
		t.Errorf("%d bytes; the busy model is in them: %v", len(report), found)
	}
}

func TestAReportDropsAHedgeThatHasEnded(t *testing.T) {
	own, other := reporting(t, "m")
	busy := map[string]int{"": 1} // another gateway's hedge, which bypasses Admit
	own.deps.Busy = func(engine string) int { return busy[engine] }
	own.Explain(prompt(100)) // any bid counts it
	busy[""] = 0

	other.ApplyHeartbeat("a", 0, own.Slots())
	hedge := prompt(100)
	hedge.Purpose = cluster.ForHedge
	lease := other.Try(hedge, []cluster.EngineID{{Node: "a", Name: "box"}})
	if lease == nil {
		t.Fatal("the idle node gets no hedge")
	}
	lease.Done(cluster.Outcome{})
}
