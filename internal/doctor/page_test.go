package doctor

import (
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheDoctorSaysBetweenWhichMachinesThePageMoves(t *testing.T) {
	const open, closed = "192.0.2.1:11435", "127.0.0.1:11435"
	const change = ". To change that, install or start OllamaMax with --listen :11435 on "
	for name, tc := range map[string]struct {
		addresses []string
		want      string // "": nothing is said
	}{
		"one machine":        {[]string{closed}, ""},
		"one is never heard": {[]string{open, ""}, ""},
		"all listen":         {[]string{open, open}, "all nodes are"},
		"none listens":       {[]string{closed, closed}, "no node is" + change + "a, b"},
		"one listens":        {[]string{closed, open, closed}, "only b is" + change + "a, c"},
		"two listen":         {[]string{open, open, closed}, "a, b are" + change + "c"},
	} {
		t.Run(name, func(t *testing.T) {
			var status api.Status
			for i, address := range tc.addresses {
				status.Nodes = append(status.Nodes, &cluster.Node{Name: string(rune('a' + i)), APIAddr: address, Condition: cluster.Alive})
			}
			got := ""
			findings := Diagnose(status, api.Network{}, nil)
			if i := slices.IndexFunc(findings, func(f Finding) bool { return strings.Contains(f.What, "the web UI") && !f.Problem() }); i >= 0 {
				_, got, _ = strings.Cut(findings[i].What, "only between nodes that are exposed on the network: ")
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
