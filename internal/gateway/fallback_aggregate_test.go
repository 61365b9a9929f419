package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

func TestAProvidersResponseIsNotAggregatedIntoOllamasShape(t *testing.T) {
	const whole = `{"object":"response","status":"completed","usage":{"input_tokens":5,"output_tokens":9},"output":[` +
		`{"type":"message","content":[{"type":"output_text","text":"One moment."}]},{"type":"function_call","name":"f","arguments":"{}"}]}`
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.set(func(_, b *cluster.Node) {
			office := b.OtherEngines[0].Engine
			office.Routes, office.Abilities = []string{dialect.ResponsesRoute}, &cluster.Abilities{Continues: cluster.ByRepeating}
		})
		h.office = func(*http.Request) (*http.Response, error) {
			return respond(http.StatusOK, whole, "Content-Type", "application/json"), nil
		}
		w := h.ask(clientRequest{path: dialect.ResponsesRoute, body: `{"model":"far","input":"hi"}`})
		if len(h.outside) != 1 || strings.Contains(h.outside[0], `"stream":true`) || w.Body.String() != whole {
			t.Errorf("the provider got %s, and the client %d %s", h.outside, w.Code, w.Body)
		}
	})
}
