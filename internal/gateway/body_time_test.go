package gateway

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// fastest returns the shortest time of several runs, which other programs have disturbed least.
func fastest(run func()) time.Duration {
	best := time.Hour
	for range 7 {
		began := time.Now()
		run()
		best = min(best, time.Since(began))
	}
	return best
}

func TestAHugeListIsReadOnlyAFewTimes(t *testing.T) {
	testenv.Tier(t, "heavy")
	nodes := []*cluster.Node{ollamaWithReranker("a", "gpt", "bert")}
	h := gatewayOf(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) { return respond(400, "{}"), nil })

	// The unit is the time of one pass that validates the body.
	for s, maxPasses := range map[shape]time.Duration{
		{"documents", `"query":"q","documents":[`, `"a",`, `""]`}:                  7,
		{"another list", `"query":"q","documents":["a"],"other":[`, `"a",`, `""]`}: 14,
	} {
		body := s.of(1 << 20)
		pass := fastest(func() { gjson.ValidBytes(body) })
		took := fastest(func() {
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/v1/rerank", bytes.NewReader(body)))
		})
		if took > maxPasses*pass {
			t.Errorf("%s: took as long as %d passes, want at most %d", s.name, took/pass, maxPasses)
		}
	}
}
