package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestMachinesOfTheOldReleaseAreNoFailedNetwork(t *testing.T) {
	w := newWorld("self", "b", "c")
	w.pass(time.Minute)
	w.dies("b", "c")
	for _, n := range w.nodes[1:] { // this node has been upgraded, and has heard nobody since its start
		n.Boot, n.Leaving, n.Cause = 0, true, cluster.CauseOldRelease
	}
	w.quorum = false
	w.pass(2 * time.Minute)
	if open := w.open(); open != "node_dead b; node_dead c" {
		t.Fatal(open)
	}
	if fault := w.book.list()[0]; !strings.Contains(fault.What, "too old") || !strings.Contains(fault.Advice, "Upgrade every node") {
		t.Errorf("%+v", fault)
	}
}
