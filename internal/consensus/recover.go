package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Recover makes self the only voter of the cluster in cfg.Dir, and keeps the State with all its members. Use it if a majority of the
// voters is lost for ever. No process may be using the folder. Commands in the log count as committed, even if they were only proposed.
//
// Each recovery begins a new incarnation of the cluster. Recover returns its number, which is greater than cfg.Incarnation. Other members
// take over the recovered State when they hear of it. What the lost voters committed without this node is then lost.
//
// cfg.Known is used if it is newer than the State in the folder, which a leader that was restored from a backup may have damaged. If
// check is not nil, it gets the State with which the cluster would continue. If it returns an error, Recover changes nothing.
func Recover(cfg Config, self cluster.NodeID, check func(*cluster.State) error, log *slog.Logger) (incarnation uint64, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("recover cluster state in %s: %w", cfg.Dir, err)
		}
	}()

	s, err := openStore(cfg.Dir, log)
	if errors.Is(err, errLostLog) {
		// The snapshot is all that is left, so continue with a new, empty log. If the recovery fails, remove that log again, so that the
		// next start still notices the loss.
		defer func() {
			if err != nil {
				err = errors.Join(err, sharedfile.Remove(filepath.Join(cfg.Dir, "raft.db")))
			}
		}()
		s, err = openWithNewLog(cfg.Dir, log)
	}
	if err != nil {
		return 0, err
	}
	defer s.close()

	known, err := s.replay()
	if err != nil {
		return 0, err
	}
	known = newest(known, cfg.Known)
	if !known.Founded() {
		// This node may have set its State aside to wait for that of another recovery.
		known = newest(known, stateSetAside(cfg, self, log))
	}

	if !known.Founded() {
		return 0, errors.New("there is none; run this on a node that was a member")
	}
	if _, ok := known.Members[self]; !ok {
		return 0, fmt.Errorf("this node (%s) is not a member; run this on a member", self)
	}
	if check != nil {
		if err := check(known); err != nil {
			return 0, err
		}
	}

	if err := s.padLog(); err != nil {
		return 0, err
	}

	// RecoverCluster writes a snapshot with the new configuration. It needs a transport, but sends nothing.
	c := &Consensus{cfg: cfg.withDefaults(), deps: Deps{Self: self}, log: log}
	id, addr := server(self)
	_, trans := raft.NewInmemTransport(addr)
	defer trans.Close()
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: addr}}}
	fsm := &recoveringFSM{
		fsm:         newFSM(s, known, &signal{}, log),
		incarnation: known.NextIncarnation(cfg.Incarnation),
	}
	return fsm.incarnation, raft.RecoverCluster(c.raftConfig(), fsm, s, s.stable, s.snapshots, trans, alone)
}

// openWithNewLog opens a store whose log is lost.
func openWithNewLog(dir string, log *slog.Logger) (*store, error) {
	empty, err := openBolt(dir)
	if err != nil {
		return nil, err
	}
	if err := empty.Close(); err != nil {
		return nil, err
	}
	return openStore(dir, log)
}

// recoveringFSM writes the recovered State into its snapshot.
type recoveringFSM struct {
	*fsm
	incarnation uint64
}

// Snapshot implements raft.FSM.
func (f *recoveringFSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.outdated.Load() {
		return nil, cluster.ErrNewer
	}
	return snapshot{f.latest().Recovered(f.incarnation)}, nil
}

// SetAside renames dir, if it is there, so that its node begins without a State. The next call deletes the renamed folder.
func SetAside(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := sharedfile.RemoveAll(oldFolder(dir)); err != nil {
		return err
	}
	return sharedfile.Rename(dir, oldFolder(dir))
}

// ReadState returns the newest committed State in dir, which is empty if there is none. No process may be using the folder.
func ReadState(dir string) (*cluster.State, error) {
	if has, err := HasState(dir); err != nil || !has {
		return cluster.NewState(), err
	}

	s, err := openStore(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	defer s.close()
	return s.replay()
}

// stateSetAside returns the State that SetAside has put away, or nil if it belongs to another cluster. The node needs it if the machine
// with the newer State dies before it has sent that State.
func stateSetAside(cfg Config, self cluster.NodeID, log *slog.Logger) *cluster.State {
	state, err := ReadState(oldFolder(cfg.Dir))
	if err != nil {
		log.Warn("cannot read the cluster state that was set aside", "err", err)
		return nil
	}
	if state.ClusterID != cfg.ClusterID {
		return nil
	}

	// The founder has the serial number 1. If no other node had joined yet, the others know more than this State.
	onlyFounder := state.NextSerial == 2
	if onlyFounder {
		return nil
	}

	// If this node is not among the members, it had another identity then.
	if _, member := state.Members[self]; !member {
		return nil
	}
	return state
}

// dropFirstLog deletes a log that follows no snapshot. A recovered cluster begins with a snapshot, so such a log is older. Its entries
// would match the leader's terms, and the leader would then not send the recovered State.
func (s *store) dropFirstLog() error {
	if list, err := s.snapshots.List(); err != nil || len(list) > 0 {
		return err
	}

	last, err := s.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	return s.LogStore.DeleteRange(1, last)
}

// padLog pads a log without a snapshot to at least two entries. Raft refuses to recover an empty log. With a single entry, the log would
// look complete after ensureSnapshotEntry, and the leader would send that log to the others instead of the recovered State.
func (s *store) padLog() error {
	last, err := s.LastIndex()
	if err != nil || last > 1 {
		return err
	}
	if list, err := s.snapshots.List(); err != nil || len(list) > 0 {
		return err
	}

	entries := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogNoop}, {Index: 2, Term: 1, Type: raft.LogNoop}}
	return s.StoreLogs(entries[last:])
}

func oldFolder(dir string) string { return dir + "-old" }
