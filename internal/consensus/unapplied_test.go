package consensus

import (
	"log/slog"
	"os"
	"reflect"
	"testing"
	"testing/synctest"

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

// A node without a log recovers from the State that it knows. Its snapshot then stands at the very beginning of the log.
func TestAStateThatIsRecoveredWithoutALogReachesTheOthers(t *testing.T) {
	dirs := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, Config{})
		tc.dirs = dirs
		known := tc.grow("a", "b")[0].State()
		tc.kill("a")
		tc.kill("b")
		err := os.RemoveAll(dirs + "/a")
		if err == nil {
			tc.cfg.Incarnation, err = Recover(Config{Dir: dirs + "/a", Known: known}, "a", nil, slog.New(slog.DiscardHandler))
		}
		if err != nil {
			t.Fatal(err)
		}
		a, b := tc.open("a"), tc.open("b")
		tc.leader(a)
		if err := tc.drain(a, "b", true); err != nil {
			t.Fatal(err)
		}
		tc.eventually("b has the recovered State", func() bool { return reflect.DeepEqual(a.State(), b.State()) })
	})
}
