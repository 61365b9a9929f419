package node

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAllNodesSayWhomTheyReach(t *testing.T) {
	a := open(t, "a", "")
	b := open(t, "b", newToken(t, a, time.Hour).Text())
	until(t, "both know each other", func() bool {
		return a.View().Node(b.id) != nil && b.View().Node(a.id) != nil && a.View().Node(b.id).Condition == cluster.Alive && len(b.View().Node(a.id).P2PAddrs) > 0 && len(a.View().Node(b.id).P2PAddrs) > 0
	})
	found := a.survey.Network(t.Context())
	if len(found.Links) != 2 || found.Links[0].From != "a" || found.Links[0].Error != "" || found.Links[1].To != "a" || found.Links[1].Error != "" || len(found.Missing) > 0 {
		t.Errorf("%+v", found)
	}
	if ahead, told := found.Clocks["b"]; !told || time.Duration(ahead).Abs() > time.Minute {
		t.Errorf("the clock of the same machine differs by %s", ahead)
	}
}
