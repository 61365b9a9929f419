package consensus

import (
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"
)

// A newcomer may stop with entries that it has not applied. If the cluster is recovered meanwhile, the leader would take them for its own,
// and never send the recovered State.
func TestUnappliedEntriesFromBeforeARecoveryAreDropped(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for incarnation, wantLast := range []uint64{2, 0} {
		dir := t.TempDir()
		s, err := openStore(dir, log)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Type: raft.LogNoop}, {Index: 2, Term: 1, Type: raft.LogNoop}}); err != nil {
			t.Fatal(err)
		}
		s.close()
		c := &Consensus{cfg: Config{Dir: dir, Incarnation: uint64(incarnation)}, deps: Deps{open: openStore}, log: log}
		if _, err := c.openState(); err != nil {
			t.Fatal(err)
		}
		if last, err := c.store.LastIndex(); err != nil || last != wantLast {
			t.Errorf("incarnation %d: the log ends at %d, want %d: %v", incarnation, last, wantLast, err)
		}
		c.store.close()
	}
}
