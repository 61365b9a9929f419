package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// labReport returns what doctor prints for equal nodes. The first few have an exposed Ollama with an unreadable model folder.
func labReport(size, careless int) string {
	var status api.Status
	var network api.Network
	for i := range size {
		n := &cluster.Node{ID: cluster.NodeID(fmt.Sprint(i)), Name: fmt.Sprint("pc-", i), Condition: cluster.Alive, State: cluster.Active}
		n.Engine = &cluster.Engine{Kind: "ollama", Abilities: abilitytest.Of("ollama"), Version: "0.41.2", Condition: cluster.EngineReady}
		if i < careless {
			n.Blobs = []cluster.Blob{{State: cluster.BlobLocked}}
			network.Exposed = append(network.Exposed, api.ExposedEngine{Node: n.Name, Address: fmt.Sprintf("10.0.0.%d:11434", i)})
		}
		for _, other := range status.Nodes {
			network.Links = append(network.Links, api.Link{From: n.Name, To: other.Name}, api.Link{From: other.Name, To: n.Name})
		}
		status.Nodes = append(status.Nodes, n)
	}
	var text strings.Builder
	for _, f := range MergeShared(Diagnose(status, network, nil), status.Nodes) {
		fmt.Fprintln(&text, f)
	}
	return text.String()
}

func TestAFindingThatNodesShareIsSaidOnce(t *testing.T) {
	for _, tc := range []struct {
		name           string
		size, careless int
		want           map[string]int // how often each text appears
	}{
		{"one node's warning has its details", 3, 1, map[string]int{
			"WARN  pc-0: ": 1, "pc-0: requests work": 1, "10.0.0.0:11434": 1, " on pc-0": 2, "is healthy": 3,
		}},
		{"a small cluster merges only warnings and suggestions", 3, 2, map[string]int{
			"WARN": 1, "WARN  pc-0, pc-1: ": 1, "pc-0, pc-1: requests work": 1,
			"10.0.0.": 0, " on each of them": 2, "is healthy": 3, "reachable from pc-": 3,
		}},
		{"all of a large cluster", 30, 30, map[string]int{
			"WARN": 1, "WARN  all 30 nodes: ": 1, "all 30 nodes: requests work": 1, "is healthy": 1, "reachable": 1, "pc-": 0,
		}},
		{"a part of a large cluster", 30, 3, map[string]int{"WARN": 1, "WARN  pc-0, pc-1, pc-2: ": 1, "pc-2: requests work": 1}},
	} {
		report := labReport(tc.size, tc.careless)
		for text, want := range tc.want {
			if got := strings.Count(report, text); got != want {
				t.Errorf("%s: %q appears %d times, want %d:\n%s", tc.name, text, got, want, report)
			}
		}
	}
}
