package incident

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAMachineBehindALostRelayHasNotDied(t *testing.T) {
	for want, fault := range map[string]func(w *world){
		"node_dead rented; partition office": func(w *world) { w.dies("rented", "office") },
		"partition office":                   func(w *world) { w.stops("rented"); w.dies("office") },
		"node_dead office":                   func(w *world) { w.dies("office") },
		"partition house":                    func(w *world) { w.dies("rented", "office", "attic") },
	} {
		w := newWorld("house", "attic", "rented", "office")
		w.relays = map[cluster.NodeID]cluster.NodeID{"id-office": "id-rented"}
		w.pass(time.Second)
		fault(w)
		w.pass(30 * time.Second)
		if got := strings.Join(slices.Sorted(strings.SplitSeq(w.open(), "; ")), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
