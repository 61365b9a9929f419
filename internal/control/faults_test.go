package control

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestFaultsAreListedAndFound(t *testing.T) {
	h := newTestAPI(t)
	h.faults = []cluster.Incident{{ID: "a", What: "now", Noticed: time.Unix(100*3600, 0)}}
	for hour := range int64(100) {
		at := time.Unix(hour*3600, 0)
		h.faults = append(h.faults, cluster.Incident{ID: "a", What: "earlier", Noticed: at, Ended: &at})
	}
	var all api.Faults
	if h.ask(t, "GET", "/api/v1/faults", "", &all); len(all.Faults) != 101 {
		t.Errorf("%d faults", len(all.Faults))
	}
	if len(all.Remedies) != 1 || all.Remedies[0].Fault != "a" {
		t.Errorf("remedies: %+v", all.Remedies)
	}
	h.faults = append(h.faults, cluster.Incident{ID: "b", Severity: cluster.Notice})
	var s api.Status
	if h.ask(t, "GET", "/api/v1/cluster/status", "", &s); s.Problems != 1 {
		t.Errorf("the status counts %d problems", s.Problems)
	}
	h.faults = h.faults[:101]
	var coming api.Predictions
	if h.ask(t, "GET", "/api/v1/predictions", "", &coming); coming.CameTrue != 17 || all.Coming.CameTrue != 17 {
		t.Errorf("%+v, %+v", coming, all.Coming)
	}
	var one cluster.Incident
	if h.ask(t, "GET", "/api/v1/faults/a", "", &one); one.What != "now" {
		t.Errorf("%+v", one)
	}
	h.refused(t, "GET", "/api/v1/faults/b", "", 404, api.CodeNotFound, "ollamamax faults")
	if shown := recentFaults(h.faults); len(shown) != 1+shownFaults {
		t.Errorf("a page gets %d", len(shown))
	}
}

func TestFaultsNameEveryNodeThatTheStatusDoesNotCountAsUp(t *testing.T) {
	h := newTestAPI(t)
	h.view = cluster.NewView("id-alpha", noon, []*cluster.Node{
		{ID: "id-alpha", Name: "alpha", Condition: cluster.Alive},
		{ID: "id-beta", Name: "beta", Condition: cluster.Suspect},
		{ID: "id-delta", Name: "delta", Condition: cluster.Dead},
		{ID: "id-gamma", Name: "gamma", Condition: cluster.Alive, Engine: &cluster.Engine{Condition: cluster.EngineDown}},
		{ID: "id-known", Name: "known", Condition: cluster.Dead},
		{ID: "id-sleeper", Name: "sleeper", Condition: cluster.Dead, Asleep: true},
	})
	h.faults = []cluster.Incident{
		{ID: "a", Machines: []cluster.Affected{{ID: "id-known"}}},
		{ID: "b", Machines: []cluster.Affected{{ID: "id-delta"}}, Ended: new(time.Time)},
	}
	var all api.Faults
	h.ask(t, "GET", "/api/v1/faults", "", &all)
	if want := []api.DownNode{{Node: "beta", State: "not responding"}, {Node: "delta", State: "unreachable"}, {Node: "gamma", State: "up, but its engine is down"}}; !slices.Equal(all.Down, want) {
		t.Errorf("got %v, want %v", all.Down, want)
	}
}
