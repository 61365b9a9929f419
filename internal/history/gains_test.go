package history

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOlderEntriesAddOnlyProvenGains(t *testing.T) {
	view := cluster.NewView("a", time.Now(), []*cluster.Node{
		{ID: "a", Name: "a", Condition: cluster.Alive},
		{ID: "b", Name: "b", Condition: cluster.Dead},
	})
	c := Cluster{
		Own:  newStore(t),
		View: func() *cluster.View { return view },
	}
	for _, e := range []api.HistoryEntry{
		{Result: api.ResultDone, Node: "b", EntryNode: "b", Gains: api.Gains{LongPrompts: 1}},
		{Result: api.ResultDone, Node: "b"},
		{Result: api.ResultDone, Node: "a", FailedNode: "b"},
		{Result: api.ResultDone, Node: "a", FailedNode: "a", Pauses: 1},
		{Result: api.ResultDone, Node: "former-name"},
		{Result: api.ResultDone, Node: "b", Engine: "provider"},
		{Result: api.ResultFailed, Node: "b", FailedNode: "a"},
	} {
		e.At = time.Now().Add(-time.Hour)
		e.PromptTokens = 9000
		c.Own.Add(e)
	}
	c.Own.save()

	for gain, want := range map[string]api.Gains{
		api.GainLongPrompts: {LongPrompts: 1},
		api.GainFailovers:   {Failovers: 1},
		api.GainOtherNodes:  {OtherNodes: 1},
	} {
		got := c.Search(t.Context(), query(t, "gain="+gain))
		if *got.Gains != want || len(got.Entries) != 1 {
			t.Errorf("%s: got %+v in %+v, want %+v and one entry", gain, *got.Gains, got, want)
		}
	}
}
