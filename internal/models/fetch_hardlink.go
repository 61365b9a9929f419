package models

import (
	"context"
	"path/filepath"

	"golang.org/x/sync/errgroup"
)

// linkBlobs hard-links a job's downloaded blobs from the spool into the engine's folder, if this node owns that folder. The engine then
// need not copy them from the node's internal registry. It pulls any blob that cannot be linked, for example because it is on another disk.
func (m *Models) linkBlobs(ctx context.Context, j *job) error {
	if !m.canLinkBlobs() {
		return nil
	}

	// The engine does not verify files that it already has, so all blobs must be complete and verified first.
	if err := m.awaitComplete(ctx, j, j.supplies...); err != nil {
		return err
	}

	var linking errgroup.Group
	linking.SetLimit(maxLinking)
	for _, s := range j.supplies {
		// The engine removes its partial files only if it pulls the rest of the blob itself.
		if m.engineHasBegun(s.Blob.Digest) {
			continue
		}
		linking.Go(func() error {
			if err := m.spool.Link(ctx, s.Blob.Digest, m.engineBlobPath(s.Blob.Digest)); err != nil {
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

func (m *Models) canLinkBlobs() bool { return m.deps.OwnFolder && m.deps.ModelsDir != "" }

func (m *Models) engineBlobPath(digest string) string {
	return filepath.Join(m.deps.ModelsDir, "blobs", "sha256-"+digest)
}

// unlinkBlobs removes the links of a failed job, except for blobs that another job or one of the engine's models needs. If that cannot be
// determined, the links stay, and the engine deletes them at its next start.
func (m *Models) unlinkBlobs(ctx context.Context, j *job) {
	if !m.canLinkBlobs() {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	m.deps.Refresh(ctx)
	if !m.stock.Rescan(ctx) {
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
		if err := m.spool.Unlink(s.Blob.Digest, m.engineBlobPath(s.Blob.Digest)); err != nil {
			m.deps.Log.Warn("cannot remove a linked blob from the engine's folder", "blob", short(s.Blob.Digest), "err", err)
		}
	}
}
