package models

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"

	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Other nodes download blobs from this node's spool, or from its engine's folder. If the node cannot read that folder, the folder is
// Locked. The node then has Ollama push the blobs to its internal registry, which writes them into the spool.

// push gets a blob from a Locked folder into the spool, and returns when it is there. Concurrent calls for the same blob share one push.
func (m *Models) push(ctx context.Context, digest string) error {
	// Other nodes may ask for any digest, so check it before any work starts.
	_, _, engineHasBlob := m.stock.ModelWithBlob(digest)
	needsPush := engineHasBlob && m.stock.Locked()
	if !needsPush {
		return fmt.Errorf("push blob %s: %w", short(digest), fs.ErrNotExist)
	}

	pushed := m.pushes.DoChan(digest, func() (any, error) {
		done := make(chan error, 1)
		_, running := m.life.Go(func(ctx context.Context) { done <- m.pushNow(ctx, digest) })
		if !running {
			return nil, peercall.ErrStopping
		}
		return nil, <-done
	})

	select {
	case result := <-pushed:
		return result.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// pushNow does the work of push. Pushes run one at a time, because one may bring the blob that the next is for.
func (m *Models) pushNow(ctx context.Context, digest string) error {
	if m.pushing.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer m.pushing.Release(1)
	defer m.publish()
	release := m.spool.Use(digest)
	defer release()

	model, b, _ := m.stock.ModelWithBlob(digest)
	name, err := manifest.ParseName(model.Name)
	if err != nil {
		return err
	}
	partial, err := m.spool.Open(digest, b.Size)
	if err != nil {
		return err
	}
	if partial.Missing() == 0 {
		return partial.Verify(ctx)
	}

	checkRoom := func(more int64) error {
		needed := addSize(b.Size-partial.Received(), more)
		return blob.CheckRoom(ctx, m.deps.DataDir, needed, m.config.Load().DiskReserveBytes)
	}
	if err := checkRoom(0); err != nil {
		return err
	}

	// The blobs that will be requested next come along, if there is room for them too.
	batch := []manifest.Blob{b}
	if more, size := m.nextTensors(model.Digest, b); checkRoom(size) == nil {
		batch = append(batch, more...)
	}

	err = m.pushBatch(ctx, name, model.Digest, batch)
	if partial.Verified() {
		// The requested blob has arrived, so any error is about another blob of the batch.
		return nil
	}
	return err
}

// maxPushedAhead is how many bytes are pushed in addition to the requested blob.
const maxPushedAhead = 512 << 20

// nextTensors returns the blobs of an MLX model that a node will soon ask for after this blob, and their total size.
// In each push, the engine sends a request for every blob of the model, so one push for each tensor would take minutes.
func (m *Models) nextTensors(modelDigest string, after manifest.Blob) (next []manifest.Blob, size int64) {
	model, _ := m.stock.Model(modelDigest)
	at := slices.Index(model.Blobs, after)
	if at < 0 || !model.HasTensors() {
		return nil, 0
	}

	// The search wraps around, because concurrent requests arrive in any order.
	for _, b := range slices.Concat(model.Blobs[at+1:], model.Blobs[:at]) {
		if m.spool.Received(b.Digest) == b.Size {
			continue
		}
		if b.Size > maxPushedAhead-size {
			break
		}
		next = append(next, b)
		size += b.Size
	}
	return next, size
}

// pushBatch has the engine push blobs of a model into the spool, and verifies those that have arrived.
func (m *Models) pushBatch(ctx context.Context, name manifest.Name, model string, batch []manifest.Blob) error {
	var wanted []manifest.Wanted
	var partials []*blob.Partial
	for _, b := range batch {
		release := m.spool.Use(b.Digest)
		defer release()
		partial, err := m.spool.Open(b.Digest, b.Size)
		if err != nil {
			return err
		}
		wanted = append(wanted, manifest.Wanted{Blob: b, To: partial.Writer()})
		partials = append(partials, partial)
	}

	// Every blob is verified even after an error, and the first error is returned.
	_, err := m.stock.Push(ctx, name, model, wanted...)
	for _, partial := range partials {
		err = cmp.Or(err, partial.Verify(ctx))
	}
	return err
}
