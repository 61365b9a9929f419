package scenarios

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestOneAlwaysOnNodeMakesTheFirstNightCalm(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startWithRegistry(t, c, 3, withWebhook)
		typeAndRest(t, nodes[0], "/api/pull", `{"model":"m","stream":false}`)
		nas := nodes[slices.IndexFunc(nodes, func(n *clustertest.Node) bool { return digestOn(n, "m") == "" })]
		h := serveWebhook(c, nodes...)

		expect(t, 200, nas.Ask("PATCH", "/api/v1/cluster/config", `{"node":"`+nas.Name+`","name":"node.always_on","value":"true"}`))
		awaitOnlyVoter(c, nas)
		c.Await("the NAS has a replica", func() bool { return digestOn(nas, "m") != "" })

		for _, n := range nodes {
			if n != nas {
				n.Suspend()
			}
		}
		time.Sleep(2 * time.Minute)

		if s := nas.Status(); !s.Quorum || s.Problems > 0 {
			t.Errorf("got quorum %v and %d faults, want a quorum and no fault", s.Quorum, s.Problems)
		}
		expect(t, 200, nas.Generate("m", "hi"))
		isAlert := func(call string) bool { return !strings.Contains(call, "now counts as intermittent") }
		if got := h.got(); len(got) != 2 || slices.ContainsFunc(got, isAlert) {
			t.Errorf("the webhook got %v, want only a notice about each PC", got)
		}
	})
}

func TestNewServersBesideAnAlwaysOnNodeGetVotesAndAlertsWithTheirUptime(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const twoWeeks = 2016 * time.Second
		shortDays := func(s *clustertest.Setup) { s.Config.Models.RepairAfter = time.Second }
		nodes := c.Start(3, withWebhook, shortDays, clustertest.Only("a", staysOn))
		awaitOnlyVoter(c, nodes[0])

		time.Sleep(twoWeeks)
		c.Await("all vote", func() bool { return nodes[0].View().Voters == 3 })

		h := serveWebhook(c, nodes[:2]...)
		nodes[2].PowerOff()
		time.Sleep(time.Minute)
		isAlert := func(call string) bool { return !strings.Contains(call, "notice") }
		if got := h.got(); !slices.ContainsFunc(got, isAlert) {
			t.Errorf("the webhook got %v, want an alert about c", got)
		}
	})
}
