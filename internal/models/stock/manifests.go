package stock

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// readManifest returns the manifest of a model that the engine lists.
func (s *Stock) readManifest(ctx context.Context, listed cluster.Model, dir *folder.Folder, locked bool) (Model, error) {
	s.mu.Lock()
	m, known := s.models[listed.Digest]
	s.mu.Unlock()
	if known {
		return m, nil
	}
	if data, ok := s.savedManifest(listed.Digest); ok {
		return parse(data)
	}

	name, err := manifest.ParseName(listed.Name)
	if err != nil {
		return Model{}, err
	}
	switch {
	case dir != nil:
		data, err := dir.Manifest(name, listed.Digest)
		if err != nil {
			return Model{}, err
		}
		return parse(data)
	case locked:
		data, err := s.Push(ctx, name, listed.Digest)
		if err != nil {
			return Model{}, err
		}
		if err := s.saveManifest(listed.Digest, data); err != nil {
			return Model{}, err
		}
		return parse(data)
	}
	return Model{}, errors.New("the engine's folder is not known")
}

func parse(data []byte) (Model, error) {
	m, err := manifest.Parse(data)
	return Model{m, data}, err
}

// Push has the engine push a model, and returns its manifest. Only the wanted blobs are transferred.
func (s *Stock) Push(ctx context.Context, name manifest.Name, model string, wanted ...manifest.Wanted) ([]byte, error) {
	if s.pushing.Acquire(ctx, 1) != nil {
		return nil, context.Cause(ctx)
	}
	defer s.pushing.Release(1)

	data, err := s.deps.Export(ctx, name, model, wanted...)
	if err != nil {
		return nil, err
	}
	if data, ok := manifest.Matching(data, model); ok {
		return data, nil
	}
	return nil, errors.New("the engine pushed a different manifest from the one that it lists")
}

// Learn saves a manifest that came from elsewhere. The caller has checked that its digest is model.
func (s *Stock) Learn(model string, data []byte) (Model, error) {
	m, err := parse(data)
	if err == nil {
		err = s.saveManifest(model, data)
	}
	return m, err
}

func (s *Stock) saveManifest(model string, data []byte) error {
	return atomicfile.Write(s.manifestFile(model), data)
}

// savedManifest returns a manifest from this node's own folder. A damaged one counts as missing.
func (s *Stock) savedManifest(digest string) ([]byte, bool) {
	if !manifest.IsDigest(digest) {
		return nil, false
	}
	data, err := bounded.ReadFile(s.manifestFile(digest), manifest.MaxSize)
	return data, err == nil && manifest.DigestOf(data) == digest
}

func (s *Stock) manifestFile(model string) string {
	return filepath.Join(s.deps.Dir, manifestsDir, model)
}

// Sync writes the manifests that Learn saved to the disk, so that they survive a power failure.
func (s *Stock) Sync() error { return atomicfile.SyncFolder(filepath.Join(s.deps.Dir, manifestsDir)) }

// Forget deletes the manifests that Learn saved before the given time, except those for which keep returns true.
// It ignores errors, because the next call tries again.
func (s *Stock) Forget(before time.Time, keep func(model string) bool) {
	files, err := sharedfile.ReadDir(filepath.Join(s.deps.Dir, manifestsDir))
	if err != nil {
		return
	}

	for _, file := range files {
		if info, err := file.Info(); err == nil && info.ModTime().Before(before) && !keep(file.Name()) {
			_ = sharedfile.Remove(s.manifestFile(file.Name()))
		}
	}
}
