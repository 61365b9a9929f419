package gateway

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestTheGatewaysSeedNeverReplacesAModelsOwn(t *testing.T) {
	const body = `{"model":"m","stream":true,"messages":[{"role":"user","content":"x"}],"tools":[{"type":"function","function":{"name":"f"}}]}`
	for _, kind := range []cluster.EngineKind{cluster.Ollama, cluster.LlamaServer} {
		for _, path := range []string{"/api/chat", "/v1/chat/completions"} {
			for _, own := range []bool{false, true} {
				nodes := testNodes("a", "b")
				for _, n := range nodes {
					abilitytest.SetKind(n.Engine, kind)
					n.Engine.Routes = []string{"/v1/chat/completions"}
				}
				nodes[1].Models[0].OwnSeed = own // a has the same model, but may be too old to report its seed
				sent := ""
				h := gatewayOf(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
					text, _ := io.ReadAll(r.Body)
					sent = string(text)
					return respond(400, `{"error":"no"}`), nil
				})
				do(h, "POST", path, body)
				if sent == "" || strings.Contains(sent, `"seed"`) == own {
					t.Errorf("%s, %s, own seed %t: the engine got %s", kind, path, own, sent)
				}
			}
		}
	}
}
