package models

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// deletedFile has the names that a repair has deleted, until they are back: a crash in between loses none.
const deletedFile = "away.json"

// deletedName is a name that a repair deletes and installs again.
type deletedName struct {
	FetchRequest
	// Placed: the cluster managed the replica, and will again. Any other replica is restored as a user's.
	Placed bool `json:"placed,omitempty"`
}

// deletes reports whether a repair has deleted a model, and is to install it again. The caller holds the lock.
func (r *repairs) deletes(model string) bool {
	return slices.ContainsFunc(r.deleted, func(d deletedName) bool { return d.Digest == model })
}

func (m *Models) isDeleted(model string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.repairs.deletes(model)
}

// setDeleted remembers names that are about to be deleted.
func (m *Models) setDeleted(names []FetchRequest) error {
	var list []deletedName
	for _, name := range names {
		held, _ := m.heldHere(cluster.CanonicalModel(name.Name))
		c, placed := m.owners.ReplicaOf(held)
		if placed {
			name.Version = c.Version
		}
		list = append(list, deletedName{name, placed})
	}
	if err := m.writeDeleted(list); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.repairs.deleted, m.repairs.restoring = list, false
	return nil
}

// writeDeleted writes the file, so that it outlives a power failure.
func (m *Models) writeDeleted(list []deletedName) error {
	file := filepath.Join(m.deps.DataDir, spoolDir, deletedFile)
	if len(list) == 0 {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("clear the list of models to restore: %w", err)
		}
		return nil
	}
	if err := atomicfile.WriteJSON(file, list); err != nil {
		return fmt.Errorf("save the list of models to restore: %w", err)
	}
	return nil
}

// loadDeleted reads the names that an interrupted repair had deleted.
func (m *Models) loadDeleted() error {
	var list []deletedName
	if err := atomicfile.ReadJSON(filepath.Join(m.deps.DataDir, spoolDir, deletedFile), &list); err != nil {
		return fmt.Errorf("read the list of models to restore after a repair: %w: move the file away to give up on them", err)
	}
	if len(list) == 0 {
		return nil
	}
	var names []FetchRequest
	var blobs []manifest.Blob
	for _, d := range list {
		names = append(names, d.FetchRequest)
		model, _ := m.stock.Model(d.Digest)
		blobs = append(blobs, model.Blobs...)
	}
	m.repairs.deleted = list
	m.repairs.begin(names, blobs)
	return nil
}

// restore installs the names again that a repair has deleted.
func (m *Models) restore(ctx context.Context) error {
	for {
		m.mu.Lock()
		list := m.repairs.deleted
		if len(list) > 0 && !m.repairs.restoring {
			m.repairs.restoring = true
			m.repairs.notify() // callers that wait to fetch one of them may go on
		}
		m.mu.Unlock()
		if len(list) == 0 {
			return nil
		}
		models, isOllama := m.deps.EngineModels()
		if !isOllama {
			return ErrNoEngine
		}
		d, key := list[0], cluster.CanonicalModel(list[0].Name)
		undesired := (d.Placed && m.deletedSince(key, d.Version)) || slices.ContainsFunc(models, func(model cluster.Model) bool {
			return cluster.CanonicalModel(model.Name) == key && model.Digest != d.Digest // somebody has given the name to another one
		})
		if !undesired {
			if !d.Placed {
				m.owners.Claim(d.Name, d.Digest, owner.Own)
			}
			err := m.Fetch(ctx, d.FetchRequest, nil)
			if err != nil && !errors.Is(err, errDeleted) { // cancelling the fetch does not give up the model
				return err
			}
		}
		if err := m.noteRestored(d); err != nil {
			return err
		}
		if len(list) == 1 {
			m.endRepair()
		}
	}
}

// noteRestored forgets a name that is back, or that nobody wants back.
func (m *Models) noteRestored(d deletedName) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(m.repairs.deleted), func(o deletedName) bool { return o == d })
	if err := m.writeDeleted(left); err != nil {
		return err
	}
	m.repairs.deleted = left
	return nil
}

// giveUpRestoring forgets a name that a user has deleted.
func (m *Models) giveUpRestoring(key string) (err error) {
	m.mu.Lock()
	list := m.repairs.deleted
	m.mu.Unlock()
	for _, d := range list {
		if cluster.CanonicalModel(d.Name) == key {
			err = errors.Join(err, m.noteRestored(d))
		}
	}
	return err
}
