package node_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestTheHistorySurvivesRestartsAndNamesANodeThatIsOff(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Models("m"))
		nodes[0].Generate("m", "my secret")
		nodes[1].Ask("POST", "/v1/chat/completions", `{"model":"m","stream":true,"messages":[{"role":"user","content":"my secret"}]}`)
		nodes[1].Generate("unknown", "my secret")
		nodes[0].Restart()
		nodes[1].Restart()
		c.AwaitSettled()
		nodes[2].Stop()
		body := nodes[0].Ask("GET", "/api/v1/history", "").Body
		var h api.History
		err := json.Unmarshal([]byte(body), &h)
		if err != nil || len(h.Entries) != 3 || len(h.Gaps) != 1 || h.Gaps[0].Node != "c" || strings.Contains(body, "secret") {
			t.Fatal(err, body)
		}
		for _, e := range h.Entries {
			served := e.Result == api.ResultDone && e.OutputTokens > 0 && e.Node != ""
			if served != (e.Model == "m:latest") || e.Client != "a" && e.Client != "b" {
				t.Errorf("%+v", e)
			}
		}
	})
}
