package member

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAMemberOfUnknownVersionCountsAsOld(t *testing.T) {
	view := cluster.NewView("a", time.Now(), []*cluster.Node{{ID: "b", Name: "attic", Condition: cluster.Dead}})
	const newFormat = cluster.OldestPeerFormat + 1
	if err := checkSupported(view, 0, newFormat); err == nil || !strings.Contains(err.Error(), "attic") {
		t.Errorf("before the first change of that format: %v", err)
	}
	if err := checkSupported(view, newFormat, newFormat); err != nil {
		t.Errorf("after it: %v", err)
	}
}

func TestNoNewKindOfCommandIsAppliedWhileAMemberWouldMissIt(t *testing.T) {
	// A member that is offline comes back.
	for _, condition := range []cluster.Condition{cluster.Alive, cluster.Dead} {
		previous := &cluster.Node{ID: "b", Name: "attic", Version: "0.11.0", StateFormat: cluster.OldestPeerFormat, Condition: condition}
		err := checkSupported(cluster.NewView("a", time.Now(), []*cluster.Node{previous}), 0, cluster.OldestPeerFormat+1)
		if err == nil || !strings.Contains(err.Error(), "attic runs an older version") {
			t.Errorf("with a member that is %s: got %v, want a refusal that names it", condition, err)
		}
	}
}

func TestAMemberThatIsTooOldCanBeRemoved(t *testing.T) {
	old := &cluster.Node{ID: "b", Name: "attic", Version: "0.5.0", StateFormat: 11, Condition: cluster.Dead}
	remove := cluster.Command{Remove: &cluster.Remove{ID: "b"}}
	if err := checkSupported(cluster.NewView("a", time.Now(), []*cluster.Node{old}), 0, remove.Format()); err != nil {
		t.Error(err)
	}
}
