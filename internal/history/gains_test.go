package history

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// unfilteredNode responds as 0.7.0 does, which ignores Query.Gain.
type unfilteredNode struct{}

func (unfilteredNode) RoundTrip(*http.Request) (*http.Response, error) {
	body := strings.NewReader(`{"total":1,"entries":[{"result":"done"}]}`)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
}

func TestOlderEntriesAndNodesAddOnlyProvenGains(t *testing.T) {
	view := cluster.NewView("a", time.Now(), []*cluster.Node{
		{ID: "a", Name: "a", Condition: cluster.Alive},
		{ID: "b", Name: "b", Condition: cluster.Alive},
	})
	c := Cluster{
		Own:   newStore(t),
		View:  func() *cluster.View { return view },
		Peers: peercall.Caller{Transport: unfilteredNode{}, Name: func(cluster.NodeID) string { return "b" }},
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
		if *got.Gains != want || len(got.Entries) != 1 || len(got.Gaps) != 1 {
			t.Errorf("%s: got %+v in %+v, want %+v, one entry, and a gap for b", gain, *got.Gains, got, want)
		}
	}
}
