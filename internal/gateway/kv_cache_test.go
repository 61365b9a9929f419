package gateway

import (
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestATurnReachesTheEnginesNodeWhole(t *testing.T) {
	for _, owner := range []string{"", "k1"} {
		turn := &cluster.Turn{
			Owner: owner, Model: "mö \"del\"\n:latest", Bytes: 5000,
			Prefix: []cluster.Prefix{{Digest: 1 << 63, Bytes: 256, Inside: true}, {Digest: 2, Bytes: 4990}},
		}
		text := turnText(turn)
		if got := readTurn(text); !reflect.DeepEqual(got, turn) || strings.Map(printable, text) != text {
			t.Errorf("%q gives %+v", text, got)
		}
	}
	for _, text := range []string{"x", `"" "m" 5000 AAAA`, `"" "m" -1 AAAAAAAAAAAAAAAA`, `"" "m" 5000 ` + strings.Repeat("A", 5000)} {
		if got := readTurn(text); got != nil {
			t.Errorf("%.40q gives a turn", text)
		}
	}
}

// noFiles is the Prompts of a gateway without an engine.
type noFiles struct{ Prompts }

func (noFiles) Saved(*cluster.Turn) []cluster.Saved { return nil }

// Otherwise the scheduler learns that the standby machine processes a whole prompt in no time.
func TestTheSchedulerHearsOfARestoreForTheCountOfABrokenResponse(t *testing.T) {
	h := newTestCluster(t, 2, patient, nil)
	deps := &h.gateway.deps
	deps.View().Nodes[1].PromptCache = &cluster.PromptCache{}
	var restored atomic.Bool
	peers := deps.Peers
	deps.Prompts, deps.Peers = noFiles{}, transport(func(r *http.Request) (*http.Response, error) {
		resp, err := peers.RoundTrip(r)
		if err == nil && len(r.Header[turnHeader]) > 0 && !restored.Swap(true) {
			resp.Header.Set(restoredHeader, `500 "b" 1 1`)
		}
		return resp, err
	})
	h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 3})
	h.ask(t, "/api/chat", bodyFor("/api/chat", "m", strings.Repeat("many words ", 200), `"stream":true`))
	if o := h.outcome.Load(); !restored.Load() || o.Restored == nil {
		t.Errorf("restored: %v, and the outcome is %+v", restored.Load(), o)
	}
}
