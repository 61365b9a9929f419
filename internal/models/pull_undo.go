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

// undo has what is needed to restore a model's placement if its pull is cancelled. A pull changes the placement before it downloads.
type undo struct {
	Name    string          `json:"name"`            // canonical
	Digest  string          `json:"digest"`          // the version of the model that is being downloaded
	Version uint64          `json:"version"`         // the cluster.Desired.Version after the change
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
		// Without its undo, a cancelled pull makes the placement match the existing replicas.
		s.all = map[string]undo{}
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

// noteAgreed records how to undo a pull, unless it has started no download. digest and version are the new desired state, and before
// is the previous one.
func (m *Models) noteAgreed(key, digest string, version uint64, before cluster.Desired) {
	wasDesired := before.Deleted == nil && before.Digest == digest
	if wasDesired || m.isDownloaded(key, digest) {
		return
	}

	// If this pull has superseded an unfinished one, it inherits that pull's starting point.
	earlier, has := m.undos.get(key)
	if has && earlier.Digest == before.Digest && !m.isDownloaded(key, before.Digest) {
		before = earlier.Before
	}
	m.undos.set(undo{Name: key, Digest: digest, Version: version, Before: before})
}

// isDownloading reports whether the cluster still waits for the download that u would undo.
func (m *Models) isDownloading(u undo) bool {
	state := m.deps.State()
	if state.Version < u.Version {
		// This node's State does not include the pull yet.
		return true
	}
	desired, isDesired := state.DesiredModel(u.Name)
	return isDesired && desired.Digest == u.Digest && !m.isDownloaded(u.Name, u.Digest)
}

// revert restores the desired state from before a pull. If somebody has changed the placement since, only the digest is restored.
func (m *Models) revert(ctx context.Context, u undo) error {
	m.catchUp(ctx)
	current, isDesired := m.deps.State().DesiredModel(u.Name)
	if !isDesired || current.Digest != u.Digest {
		return nil
	}

	previous := u.Before
	wasUnknown := previous.Name == ""
	if wasUnknown || previous.Deleted != nil {
		return m.forgetAgain(ctx, previous, current)
	}

	// If no node has the previous version, this pull has superseded its download, which must not begin again.
	if !m.isDownloaded(u.Name, previous.Digest) {
		return m.apply(ctx, matchExistingReplicas(m.deps.View(), current))
	}

	place := &cluster.Place{
		Model:    previous.Name,
		Digest:   &previous.Digest,
		Made:     previous.Made,
		Resolved: previous.Resolved,
		Replaces: previous.Replaces,
		Source:   &previous.Source,
		Seen:     current.Version,
	}
	if unchangedSincePull := current.Version == u.Version; unchangedSincePull {
		// The labels and the nodes are copied into empty values, because nil would leave the current ones in place.
		labels := map[string]string{}
		maps.Copy(labels, previous.Labels)
		nodes := append([]cluster.NodeID{}, previous.Nodes...)

		place.Stays = &previous.Stays
		place.Labels = &labels
		place.Nodes = &nodes
		place.Also = previous.Also
		place.Replicas = &previous.Replicas
		place.Split = &previous.Split
		place.OrWhole = previous.OrWhole
	}
	return m.apply(ctx, cluster.Command{Place: place})
}

// forgetAgain undoes the pull of a model that was unknown or deleted before. An earlier deletion is committed again, with its original
// time and digest, because a node that is offline must still learn of it.
func (m *Models) forgetAgain(ctx context.Context, previous, current cluster.Desired) error {
	// With Kept, Forget only drops the desired state, and deletes no replica.
	err := m.apply(ctx, cluster.Command{Forget: &cluster.Forget{Model: current.Name, Kept: true, Seen: current.Version}})
	if err != nil || previous.Deleted == nil {
		return err
	}

	again := &cluster.Forget{Model: previous.Name, Digest: previous.Digest, Source: previous.Source}
	return m.deps.Apply(ctx, cluster.Command{At: *previous.Deleted, Forget: again})
}
