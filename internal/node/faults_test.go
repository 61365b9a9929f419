package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
)

// openIncidents returns the open incidents of a node.
func openIncidents(n *clustertest.Node) (open []cluster.Incident) {
	for _, i := range n.Process().Incidents().Incidents() {
		if i.Ended == nil && i.Severity != cluster.Notice {
			open = append(open, i)
		}
	}
	return open
}

func TestAKilledNodeIsOneIncidentUntilItIsBack(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		const (
			toRaise = 3*time.Second + toSend    // a node looks once a second, and a fault must last for two
			toEnd   = 11*time.Second + toSpread // it must be over for ten
		)
		nodes := c.Start(3)
		awaitVoters(t, c, toGetAVote, nodes...)
		a, b, killed := nodes[0], nodes[1], nodes[2]
		killed.Kill()
		c.AwaitWithin(toRaise, "an incident", func() bool { return len(openIncidents(a)) > 0 && len(openIncidents(b)) > 0 })
		for _, n := range []*clustertest.Node{a, b} {
			open := openIncidents(n)
			if len(open) != 1 || open[0].ID != openIncidents(a)[0].ID {
				t.Fatalf("a killed node is not one incident, and the same everywhere: %+v", open)
			}
			if i := open[0]; i.Class != cluster.NodeDead || i.Machines[0].ID != killed.ID() || !strings.Contains(i.Cause, "The machine is on") {
				t.Errorf("a killed node is %+v", i)
			}
		}
		killed.Start()
		c.AwaitWithin(toEnd, "that the incident is over", func() bool { return len(openIncidents(a))+len(openIncidents(b)) == 0 })
		for _, n := range []*clustertest.Node{a, b} {
			if all := n.Process().Incidents().Incidents(); len(all) == 0 || all[len(all)-1].Class != cluster.NodeDead {
				t.Errorf("what remains is %+v", all)
			}
		}
	})
}

func TestTheSettingsHideTheWebhooksAddress(t *testing.T) {
	cfg := config.Config{Fault: config.Fault{Webhook: "http://127.0.0.1:9/secret"}}
	if shown := cfg.Masked().Fault.Webhook; shown != "(secret)" {
		t.Errorf("the settings show %s", shown)
	}
}
