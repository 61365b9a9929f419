package main

import (
	"regexp"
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
		"the other node has both":    {holder("b", "", "llama", "qwen"), ""},
		"the other node has one":     {holder("b", "", "llama"), "qwen"},
		"the other node is reserved": {holder("b", "reserved", "llama", "qwen"), "llama qwen"},
	} {
		view := cluster.NewView("a", time.Now(), []*cluster.Node{holder("a", "", "llama", "qwen"), c.other})
		got := onlyReplicasWarning(view, view.Find("a"))
		named := strings.Join(regexp.MustCompile(`\b(llama|qwen)\b`).FindAllString(got, -1), " ")
		if named != c.want || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
