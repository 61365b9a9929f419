package member

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestNothingIsRestoredWhileAMachineWouldMissIt(t *testing.T) {
	view := cluster.NewView("a", time.Now(), []*cluster.Node{{ID: "b", Name: "attic", Version: "0.1", StateFormat: 7}})
	if err := checkSupported(view, cluster.Command{Restore: &cluster.Restore{}}); err == nil {
		t.Error("no error")
	}
}

func TestNoKeyIsMadeWhileAMachineWouldMissIt(t *testing.T) {
	self := cluster.Node{ID: "a", Name: "a", Version: "0.2", StateFormat: cluster.StateFormat}
	old := cluster.Node{ID: "b", Name: "attic", Version: "0.1"} // which tells no StateFormat
	view := func() *cluster.View { return cluster.NewView("a", time.Now(), []*cluster.Node{&self, &old}) }
	create := cluster.Command{CreateKey: &cluster.CreateKey{}}
	for condition, refused := range map[cluster.Condition]bool{cluster.Alive: true, cluster.Dead: true} { // one that is away comes back
		old.Condition = condition
		if err := checkSupported(view(), create); (err != nil) != refused || refused && !strings.Contains(err.Error(), "attic runs an older version") {
			t.Errorf("with a machine that is %s: %v", condition, err)
		}
	}
	old.Condition, old.Version = cluster.Alive, ""
	if err := checkSupported(view(), create); err != nil {
		t.Errorf("with a machine that has just arrived and told nothing yet: %v", err)
	}
	if err := checkSupported(view(), cluster.Command{RevokeToken: &cluster.RevokeToken{}}); err != nil {
		t.Errorf("what it understands: %v", err)
	}
}
