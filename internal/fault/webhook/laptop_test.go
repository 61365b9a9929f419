package webhook

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestALaptopThatReachesNobodySendsNoOldAlertAboutAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHouse(t, cluster.Dead)
		h.stop()
		deps := h.caller.deps
		deps.View = func() *cluster.View {
			laptop := &cluster.Node{ID: "laptop", Condition: cluster.Alive}
			laptop.Portable = true
			laptop.Intermittent = true
			return cluster.NewView("laptop", time.Now(), []*cluster.Node{laptop, {ID: "nas", Condition: cluster.Dead}})
		}
		h.start(deps)

		h.pass(time.Minute, cluster.Incident{ID: "death", Class: cluster.NodeDead, Severity: cluster.Critical})
		h.change(func() {
			if len(h.heard) > 0 {
				t.Errorf("got %q, want no call", h.heard)
			}
		})
	})
}
