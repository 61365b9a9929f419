package gateway

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestABatchFallsBackAsOtherRequestsDoIfNoOwnEngineIsReady(t *testing.T) {
	batch := strings.Replace(batchOf(numberedTexts(200), ""), `"e"`, `"m"`, 1)
	for name, change := range map[string]func(a, b *cluster.Node){
		"down":     homeIsDown,
		"silent":   func(a, _ *cluster.Node) { a.Engine.Condition = cluster.EngineSilent },
		"starting": func(a, _ *cluster.Node) { a.Engine.Condition = cluster.EngineStarting },
	} {
		var got [2]answered
		for i, body := range []string{`{"model":"m","input":"one text"}`, batch} {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				h.home = func(r *http.Request) (*http.Response, error) { return nil, take(r.Context(), time.Hour) }
				h.set(change)
				time.Sleep(2 * homeLimit)
				got[i] = <-h.begin(clientRequest{path: "/api/embed", body: body, header: []string{"X-Deadline", "10m"}})
			})
		}
		if got[0].by != "office" || got[1] != got[0] {
			t.Errorf("the engine is %s: one text got %+v, and a batch %+v", name, got[0], got[1])
		}
	}
}
