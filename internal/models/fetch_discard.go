package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// This file deletes the files of fetches that have been abandoned, from the spool and from the engine's folder.

// discardWait is how long cancelled downloads may take to let go of their files.
const discardWait = 2 * time.Second

// freeRequest asks a node to delete the files of copies that have been stopped.
type freeRequest struct {
	Names []string `json:"names"` // canonical
	// Version is the State's version that no longer asks for the copies. The node catches up to it first.
	Version uint64 `json:"version"`
}

// freeCopies deletes the files of stopped copies. It returns why some of them stay, or "" if all are gone or other models need them.
func (m *Models) freeCopies(ctx context.Context, req freeRequest) (whyKept string) {
	peercall.CatchUp(ctx, m.deps.State, req.Version)
	for _, u := range m.idleFetches() {
		if slices.Contains(req.Names, u.target().name) && m.callOff(u) == resumable {
			whyKept = "no online node has the model, so they are kept for a day, in which a pull resumes the download"
		}
	}
	m.publish()

	if err := m.discardAbandoned(ctx); err != nil {
		periodic.Wake(m.unfinished.changed)
		return reasonText(err.Error())
	}
	return whyKept
}

// discardAbandoned deletes the files of all abandoned fetches. A fetch is forgotten when no further attempt can delete more of them.
func (m *Models) discardAbandoned(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if m.discarding.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer m.discarding.Release(1)

	var errs []error
	for _, u := range m.idleFetches() {
		if u.Fate == abandoned {
			errs = append(errs, m.discardFetch(ctx, u))
			m.publish()
		}
	}
	return errors.Join(errs...)
}

// discardFetch deletes the files of one fetch, except those that another model or a repair needs.
func (m *Models) discardFetch(ctx context.Context, u unfinishedFetch) error {
	paused := m.pausedModels(time.Now())
	others := m.expectedModels(paused)
	if !m.downloadingModels(paused)[u.Digest] {
		delete(others, u.Digest)
	}
	needed := m.blobsOfAll(others)

	// The spool goes first, because the engine needs a little disk space to delete its blobs.
	model, _ := m.stock.Model(u.Digest)
	m.awaitUnsupplied(ctx, model.Blobs, needed)
	m.discardBlobs(model.Blobs, needed)

	m.passOnBlobs(u)
	brought := slices.DeleteFunc(slices.Clone(model.Blobs), func(b manifest.Blob) bool {
		return !slices.Contains(u.Brought, b.Digest) || needed[b.Digest] || m.isRepairing(b.Digest)
	})
	err := m.discardFromEngine(ctx, brought, needed)
	if err != nil && err != errUnseenFolder {
		return fmt.Errorf("%w; the node tries again later", err)
	}

	m.unfinished.updateIfSame(u, forgetFetch)
	return err
}

// awaitUnsupplied waits briefly for the cancelled downloads of the blobs that are not needed. One that takes longer is left to sweep.
func (m *Models) awaitUnsupplied(ctx context.Context, blobs []manifest.Blob, needed map[string]bool) {
	ctx, cancel := context.WithTimeout(ctx, discardWait)
	defer cancel()

	isEnding := func(b manifest.Blob) bool { return !needed[b.Digest] && m.supplier.Has(b.Digest) }
	for slices.ContainsFunc(blobs, isEnding) {
		if !periodic.Sleep(ctx, 20*time.Millisecond) {
			return
		}
	}
}

// discardBlobs deletes blobs from the spool, except those that are needed, in use or under repair. A peer that reads a blob keeps it only
// if one of the engine's models has it, because that peer has other sources for the rest.
func (m *Models) discardBlobs(blobs []manifest.Blob, needed map[string]bool) {
	for _, b := range blobs {
		isInUse := m.supplier.Has(b.Digest) || (m.spool.InUse(b.Digest) && m.stock.Uses(b.Digest))
		if isInUse || needed[b.Digest] || m.isRepairing(b.Digest) {
			continue
		}
		if err := m.spool.Remove(b.Digest); err != nil {
			m.deps.Log.Warn("cannot delete a blob from the spool", "blob", short(b.Digest), "err", err)
		}
	}
}

// passOnBlobs lets the other unfinished fetches inherit the blobs that they share with an abandoned one, so that the last one deletes them.
func (m *Models) passOnBlobs(from unfinishedFetch) {
	for _, other := range m.unfinished.all() {
		blobs := m.blobsOfAll(map[string]bool{other.Digest: true})
		shared := slices.DeleteFunc(slices.Clone(from.Brought), func(digest string) bool { return !blobs[digest] })
		if other.target() != from.target() && len(shared) > 0 {
			m.unfinished.update(other.target(), func(u *unfinishedFetch) { u.bring(shared) })
		}
	}
}

var errUnseenFolder = errors.New("the node cannot read its Ollama's folder, so Ollama deletes them at its next start")

// discardFromEngine has the engine delete those of the blobs that it has, and that none of its models uses. needed are the blobs of the
// node's other fetches.
func (m *Models) discardFromEngine(ctx context.Context, blobs []manifest.Blob, needed map[string]bool) error {
	if len(blobs) == 0 {
		return nil
	}
	if _, isReady := m.deps.EngineModels(); !isReady {
		return errors.New("its Ollama does not respond")
	}

	present := slices.DeleteFunc(slices.Clone(blobs), func(b manifest.Blob) bool { return !m.install.HasBlob(ctx, b.Digest) })
	if len(present) == 0 {
		return context.Cause(ctx)
	}

	// A create or a pull may have found a blob in the folder, and relies on it before any model lists it.
	if m.stock.Locked() {
		return errUnseenFolder
	}
	const byEngineItself = "" // such a fetch has no digest yet
	if m.isFetching(byEngineItself) || m.showsOwnersWork(needed) {
		return errors.New("its Ollama may be pulling or creating a model that needs them")
	}

	list := manifest.Listing(present)
	if _, err := m.stock.Learn(manifest.DigestOf(list), list); err != nil {
		return err
	}
	err := m.creates.removeIfIdle(func() error { return m.install.Prune(ctx, manifest.DigestOf(list)) })
	m.stock.Rescan(ctx)
	return err
}

// ownersWorkLasts is how long after its last write a pull or a create may still be running. Ollama verifies all files before it lists a model.
const ownersWorkLasts = time.Hour

// showsOwnersWork reports whether the engine's folder has a recent file that belongs neither to a model nor to one of the node's fetches.
// That is all that shows of a command which goes straight to Ollama.
func (m *Models) showsOwnersWork(needed map[string]bool) bool {
	// An Ollama without any model does not name its folder.
	folder := m.readableFolder()
	if folder == "" {
		return false
	}

	isBrought := func(digest string) bool {
		return slices.ContainsFunc(m.unfinished.all(), func(u unfinishedFetch) bool { return slices.Contains(u.Brought, digest) })
	}
	return slices.ContainsFunc(folder.Files(), func(f blob.File) bool {
		isExplained := m.stock.Uses(f.Digest) || needed[f.Digest] || isBrought(f.Digest)
		return (f.IsPartial || !isExplained) && time.Since(f.Modified) < ownersWorkLasts
	})
}
