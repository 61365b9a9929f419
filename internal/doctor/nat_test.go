package doctor

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheDoctorSaysWhyAMachineBehindANATIsNotHeard(t *testing.T) {
	for want, relays := range map[string][]string{"No traffic gets through the relay rented": {"rented"}, "No node acts as a relay for house": nil} {
		status := api.Status{Self: "house", Quorum: true, Nodes: []*cluster.Node{
			{ID: "house", Name: "house", Condition: cluster.Alive},
			{ID: "rented", Name: "rented", Condition: cluster.Alive, PeerAddrs: map[cluster.NodeID][]string{"office": nil}},
			{ID: "office", Name: "office", Condition: cluster.Dead, Leaving: relays == nil}, // after a restart, a node that has not reported counts as off
		}}
		network := api.Network{Reachability: []cluster.Reachability{
			{Node: "house", Relays: relays},
			{Node: "rented", Remote: []cluster.Remote{{Node: "office", Path: cluster.Direct}}},
		}}
		var text strings.Builder
		if wrong := report(&text, Diagnose(status, network, nil)); wrong != 1 || !strings.Contains(text.String(), want) {
			t.Errorf("want one problem, %q:\n%s", want, &text)
		}
	}
}
