package gateway

import (
	"net/http"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestASpeedProbeIsSentOnceAndOnlyToAnAvailableEngineOfTheCluster(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*cluster.Node)
		want   int
	}{
		"a failing engine":    {func(*cluster.Node) {}, 1},
		"a fallback provider": {func(n *cluster.Node) { n.Engine.Fallback = &cluster.Fallback{} }, 0},
		"a cloud model":       {func(n *cluster.Node) { n.Models[0].Tags = []byte(`{"remote_host":"https://cloud.test"}`) }, 0},
		"an unavailable node": {func(n *cluster.Node) { n.Unavailable = "on battery" }, 0},
		"a dead node":         {func(n *cluster.Node) { n.Condition = cluster.Dead }, 0},
	} {
		nodes, sent := testNodes("a", "b"), 0
		row.change(nodes[1])
		g := newGateway(t, byRoute{nodes}, nodes, func(_ string, r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodPost {
				sent++
			}
			return respond(500, `{"error":"broken"}`), nil
		})
		got := g.Measure(t.Context(), nodes[1].Main(), &cluster.Request{Model: "m", PromptBytes: 100, MaxTokens: 4})
		if sent != row.want || got.Result == cluster.Answered {
			t.Errorf("%s: %d prompts, want %d; %+v", name, sent, row.want, got)
		}
	}
}
