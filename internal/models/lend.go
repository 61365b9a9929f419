package models

import (
	"context"
	"path/filepath"

	"golang.org/x/sync/errgroup"
)

// lend hard-links a job's blobs into the engine's folder, if this node owns that folder. The engine then neither downloads them from the
// registry nor stores them twice. It does not verify files that it already has, so lend waits until all blobs are complete and verified.
// The engine pulls any blob that cannot be linked, for example because it is on another disk.
func (m *Models) lend(ctx context.Context, j *job) error {
	if !m.lends() {
		return nil
	}
	if err := m.awaitWhole(ctx, j, j.supplies...); err != nil {
		return err
	}
	var linking errgroup.Group
	linking.SetLimit(maxLinking)
	for _, s := range j.supplies {
		if m.engineHasBegun(s.Blob.Digest) {
			continue
		}
		linking.Go(func() error {
			if err := m.spool.Link(ctx, s.Blob.Digest, m.lent(s.Blob.Digest)); err != nil {
				m.deps.Log.Debug("cannot link a blob into the engine's folder; copying it instead",
					"blob", short(s.Blob.Digest), "err", err)
			}
			return nil
		})
	}
	return linking.Wait()
}

// maxLinking is how many blobs are linked at a time. Each is synced first, and a file system can combine concurrent syncs.
const maxLinking = 16

func (m *Models) lends() bool { return m.deps.OwnFolder && m.deps.ModelsDir != "" }

func (m *Models) lent(digest string) string {
	return filepath.Join(m.deps.ModelsDir, "blobs", "sha256-"+digest)
}

// takeBack removes the links of a failed job, except for blobs that another job or one of the engine's models needs. If that cannot be
// determined, the links stay, and the engine deletes them at its next start.
func (m *Models) takeBack(ctx context.Context, j *job) {
	if !m.lends() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	m.deps.Refresh(ctx)
	if !m.stock.Look(ctx) {
		return
	}
	used := m.stock.Used()
	m.mu.Lock()
	for _, other := range m.jobs {
		if other != j && other.manifest != nil {
			for _, b := range other.manifest.Blobs {
				used[b.Digest] = true
			}
		}
	}
	m.mu.Unlock()
	for _, s := range j.supplies {
		if used[s.Blob.Digest] {
			continue
		}
		if err := m.spool.Unlink(s.Blob.Digest, m.lent(s.Blob.Digest)); err != nil {
			m.deps.Log.Warn("cannot remove a linked blob from the engine's folder", "blob", short(s.Blob.Digest), "err", err)
		}
	}
}
