package gateway

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestAnErrorNamesTheDrainedNodeThatHasTheModel(t *testing.T) {
	n := &cluster.Node{
		ID: "t", Name: "tower", Condition: cluster.Alive, State: cluster.Drained,
		Models: []cluster.Model{{Name: "house:latest", Digest: "1"}},
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
	}
	err := noCandidate(cluster.NewView("t", time.Now(), []*cluster.Node{n}), &request{route: &route{}, Model: "house", Path: "/api/chat"})
	if err == nil || !strings.Contains(err.Error(), "'house' is on tower") || !strings.Contains(err.Error(), "ollamamax undrain tower") {
		t.Errorf("the error is %v", err)
	}
}

func TestOnlyCallersWhoSeeAllModelsLearnWhyAnEngineIsDown(t *testing.T) {
	const why = "127.0.0.1:11434 returned an error with status 500: mkdir /mnt/usb: read-only file system"
	for name, tc := range map[string]struct {
		caller cluster.Caller
		learns bool
	}{
		"without a key":    {cluster.Caller{}, true},
		"a user":           {cluster.Caller{User: "ann", Role: cluster.RoleUser}, true},
		"a restricted key": {cluster.Caller{User: "ann", Models: []string{"m"}}, false},
		"a device":         {cluster.Caller{IsDevice: true}, false},
	} {
		nodes := testNodes("a")
		engine := nodes[0].Engine
		engine.Condition, engine.Cause, engine.Why = cluster.EngineDown, cluster.CauseErrorResponse, why
		h := as(tc.caller, gatewayOf(t, inOrder{}, nodes, nil))

		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "/api/generate", strings.NewReader(`{"model":"m","prompt":"a"}`)))
		if got := w.Body.String(); !strings.Contains(got, "whose engine is down") || strings.Contains(got, "/mnt/usb") != tc.learns {
			t.Errorf("%s: got %d %s, want the engine's error in it: %t", name, w.Code, got, tc.learns)
		}
	}
}
