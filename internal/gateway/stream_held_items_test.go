package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// stampedWriter notes when a mark is first written.
type stampedWriter struct {
	*httptest.ResponseRecorder
	mark string
	at   time.Time
}

func (w *stampedWriter) Write(b []byte) (int, error) {
	if w.at.IsZero() && strings.Contains(string(b), w.mark) {
		w.at = time.Now()
	}
	return w.ResponseRecorder.Write(b)
}

func TestAClosedMessageDoesNotWaitForSilentReasoning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a")
		nodes[0].Engine = &cluster.Engine{
			Kind: cluster.LlamaServer, Abilities: abilitytest.Of(cluster.LlamaServer), Condition: cluster.EngineReady, Routes: []string{dialect.ResponsesRoute},
		}
		const message = `"output_index":0,"item":{"type":"message","id":"m1"`
		const reasoning = `"output_index":1,"item":{"type":"reasoning","id":"r1"}`
		pieces := []timed{
			{0, namedEvent("response.created", `"response":{"id":"r","status":"in_progress"}`)},
			{0, namedEvent("response.output_item.added", message+`}`)},
			{0, namedEvent("response.output_text.delta", `"output_index":0,"item_id":"m1","delta":"Let me see"`)},
			{0, namedEvent("response.output_text.done", `"output_index":0,"item_id":"m1"`)},
			{0, namedEvent("response.output_item.done", message+`,"status":"completed"}`)},
			{0, namedEvent("response.output_item.added", reasoning)},
			{8 * time.Second, namedEvent("response.output_item.done", reasoning)},
			{0, namedEvent("response.completed", `"response":{"status":"completed"}`)},
		}
		mux := gatewayOf(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
			return telling(r, events, pieces), nil
		})
		w := &stampedWriter{ResponseRecorder: httptest.NewRecorder(), mark: "output_item.done"}
		body := strings.NewReader(`{"model":"m","input":"x","stream":true}`)
		began := time.Now()
		mux.ServeHTTP(w, httptest.NewRequest("POST", dialect.ResponsesRoute, body))
		if took := w.at.Sub(began); took > time.Second || took < 0 {
			t.Errorf("the completed message came after %v (status %d)", took, w.Code)
		}
	})
}
