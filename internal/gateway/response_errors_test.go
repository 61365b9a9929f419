package gateway

import (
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
