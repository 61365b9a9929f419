package doctor

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestDoctorExplainsHowMachinesFindEachOther(t *testing.T) {
	nobody := api.Discovery{Node: "a", Strategy: "dns", Name: "x", Unanswered: 1}
	for name, tc := range map[string]struct {
		told  []api.Discovery
		off   bool // b is
		wrong int
		want  string
	}{
		"a wrong address":          {[]api.Discovery{nobody}, false, 1, "p2p.dns x does not point to any node"},
		"the named machine is off": {[]api.Discovery{nobody}, true, 0, "that node may be offline"},
		"the own public address":   {[]api.Discovery{nobody, {Node: "b", Strategy: "dns", Name: "x", Found: []string{"a"}}}, false, 0, "a, b: p2p.dns x points to a\n"},
		"false records":            {[]api.Discovery{{Node: "a", Strategy: "dns", Name: "x", Found: []string{"b"}, Unanswered: 9}}, false, 0, "at 9 of its other"},
		"alone in the DHT":         {[]api.Discovery{{Node: "a", Strategy: "dht"}}, false, 1, "dht: true"},
		"a machine is lost":        {[]api.Discovery{{Node: "a", Strategy: "last-known", Found: []string{"b"}}, {Node: "a", Strategy: "mdns"}}, true, 0, "addresses. None of these reaches b"},
	} {
		s := api.Status{Nodes: []*cluster.Node{{Name: "a", Condition: cluster.Alive}, {Name: "b", Condition: cluster.Alive}}}
		if tc.off {
			s.Nodes[1].Condition = cluster.Dead
		}
		var all []Finding
		diagnoseDiscovery(s, api.Network{Discovery: tc.told}, func(where, what, remedy string) {
			all = append(all, Finding{Where: where, What: what, Remedy: remedy})
		})
		var out strings.Builder
		if wrong := report(&out, all); wrong != tc.wrong || !strings.Contains(out.String(), tc.want) {
			t.Errorf("%s:\n%s", name, &out)
		}
	}
}
