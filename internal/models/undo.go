package models

import (
	"context"
	"log/slog"
	"maps"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const undosFile = "undos.json"

// undo takes back the change that a pull has made to a placement.
type undo struct {
	Name    string          `json:"name"`            // canonical
	Digest  string          `json:"digest"`          // that is being downloaded
	Version uint64          `json:"version"`         // of the cluster.Desired after the change
	Before  cluster.Desired `json:"before,omitzero"` // the zero value if the cluster did not know the name
}

// undos has the undo of each download that this node has begun. They are saved, because a download outlives the node's restart.
type undos struct {
	log  *slog.Logger
	file string

	mu  sync.Mutex
	all map[string]undo // by undo.Name
}

func openUndos(log *slog.Logger, file string) *undos {
	s := &undos{log: log, file: file}
	if atomicfile.ReadJSON(file, &s.all) != nil || s.all == nil {
		s.all = map[string]undo{} // a cancellation then goes by the replicas; see asHeld
	}
	return s
}

func (s *undos) get(key string) (undo, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, has := s.all[key]
	return u, has
}

func (s *undos) set(u undo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all[u.Name] = u
	s.save()
}

// keep forgets the undos that are not needed any more.
func (s *undos) keep(isNeeded func(undo) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := len(s.all)
	maps.DeleteFunc(s.all, func(_ string, u undo) bool { return !isNeeded(u) })
	if len(s.all) < before {
		s.save()
	}
}

func (s *undos) save() {
	if err := atomicfile.WriteJSON(s.file, s.all); err != nil {
		s.log.Warn("cannot save the placements that a cancelled pull would restore", "err", err)
	}
}

// noteAgreed records how to undo a pull that has changed a model's placement from before to this digest and version.
func (m *Models) noteAgreed(key, digest string, version uint64, before cluster.Desired) {
	wasDesired := before.Deleted == nil && before.Digest == digest
	if wasDesired || m.isDownloaded(key, digest) {
		return
	}
	if earlier, has := m.undos.get(key); has && earlier.Digest == before.Digest && !m.isDownloaded(key, before.Digest) {
		before = earlier.Before // this pull has ended that download
	}
	m.undos.set(undo{Name: key, Digest: digest, Version: version, Before: before})
}

// isDownloading reports whether the cluster still waits for the download that u would undo.
func (m *Models) isDownloading(u undo) bool {
	state := m.deps.State()
	if state.Version < u.Version { // this node is behind
		return true
	}
	w, desired := state.DesiredModel(u.Name)
	return desired && w.Digest == u.Digest && !m.isDownloaded(u.Name, u.Digest)
}

// revert restores the desired state from before a pull. If somebody has changed the placement since, only the digest is restored.
func (m *Models) revert(ctx context.Context, u undo) error {
	m.catchUp(ctx)
	now, desired := m.deps.State().DesiredModel(u.Name)
	if !desired || now.Digest != u.Digest {
		return nil
	}
	was := u.Before
	if was.Name == "" || was.Deleted != nil {
		return m.forgetAgain(ctx, was, now)
	}
	if !m.isDownloaded(u.Name, was.Digest) { // this pull has ended another node's download, which must not begin again
		return m.apply(ctx, asHeld(m.deps.View(), now))
	}
	place := &cluster.Place{Model: was.Name, Digest: &was.Digest, Made: was.Made, Replaces: was.Replaces, Seen: now.Version}
	if now.Version == u.Version {
		labels := map[string]string{}
		maps.Copy(labels, was.Labels)
		place.Labels = &labels
		place.Nodes = new(append([]cluster.NodeID{}, was.Nodes...)) // nil would change nothing
		place.Also = was.Also
		place.Replicas = &was.Replicas
		place.Split = &was.Split
		place.OrWhole = was.OrWhole
	}
	return m.apply(ctx, cluster.Command{Place: place})
}

// forgetAgain ends a placement. It records an earlier deletion again with its own digest, because a node that is off
// must still learn of it.
func (m *Models) forgetAgain(ctx context.Context, was, now cluster.Desired) error {
	err := m.apply(ctx, cluster.Command{Forget: &cluster.Forget{Model: now.Name, Kept: true, Seen: now.Version}})
	if err != nil || was.Deleted == nil {
		return err
	}
	return m.deps.Apply(ctx, cluster.Command{At: *was.Deleted, Forget: &cluster.Forget{Model: was.Name, Digest: was.Digest}})
}
