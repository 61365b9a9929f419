package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestAReservationNamesTheModelsThatBecomeUnavailable(t *testing.T) {
	holder := func(name, unavailable string, models ...string) *cluster.Node {
		n := &cluster.Node{ID: cluster.NodeID(name), Name: name, Condition: cluster.Alive, State: cluster.Active, Unavailable: unavailable}
		n.Engine = &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady}
		for _, model := range models {
			n.Models = append(n.Models, cluster.Model{Name: model + ":latest", Digest: model})
		}
		return n
	}

	for name, c := range map[string]struct {
		other *cluster.Node
		want  string
	}{
		"the other node has both":    {holder("b", "", "one", "two"), ""},
		"the other node has one":     {holder("b", "", "one"), "them: two."},
		"the other node is reserved": {holder("b", "reserved", "one", "two"), "them: one, two."},
	} {
		view := cluster.NewView("a", time.Now(), []*cluster.Node{holder("a", "", "one", "two"), c.other})
		if got := onlyReplicasWarning(view, view.Find("a")); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
