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

// push copies a blob into the spool, where other nodes can get it, by having the engine push it. This is for an engine whose folder the
// node cannot read. It returns when the blob is there. Concurrent calls for the same blob share one push.
func (m *Models) push(ctx context.Context, digest string) error {
	if _, _, has := m.stock.With(digest); !has || !m.stock.Locked() { // check first: other nodes may ask for any digest
		return fmt.Errorf("push blob %s: %w", short(digest), fs.ErrNotExist)
	}
	pushed := m.pushes.DoChan(digest, func() (any, error) {
		done := make(chan error, 1)
		if _, running := m.life.Go(func(ctx context.Context) { done <- m.pushNow(ctx, digest) }); !running {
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

func (m *Models) pushNow(ctx context.Context, digest string) error {
	select {
	case m.pushing <- struct{}{}:
		defer func() { <-m.pushing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer m.tell()
	defer m.spool.Use(digest)()
	model, b, _ := m.stock.With(digest)
	name, err := manifest.ParseName(model.Name)
	if err != nil {
		return err
	}
	p, err := m.spool.Open(digest, b.Size)
	if err != nil {
		return err
	}
	if p.Missing() == 0 {
		return p.Verify(ctx)
	}
	checkRoom := func(more int64) error {
		return blob.CheckRoom(ctx, m.deps.DataDir, plus(b.Size-p.Came(), more), m.config.Load().DiskReserveBytes)
	}
	if err := checkRoom(0); err != nil {
		return err
	}
	batch := []manifest.Blob{b}
	if more, size := m.nextTensors(model.Digest, b); checkRoom(size) == nil {
		batch = append(batch, more...)
	}
	err = m.pushBatch(ctx, name, model.Digest, batch)
	if p.Verified() {
		return nil // an error is about another blob
	}
	return err
}

const maxPushedAhead = 512 << 20 // bytes

// nextTensors returns the blobs of an MLX model that a node will soon ask for after this blob, and their total size.
// In each push, the engine sends a request for every blob of the model, so one push for each tensor would take minutes.
func (m *Models) nextTensors(model string, after manifest.Blob) (next []manifest.Blob, size int64) {
	of, _ := m.stock.Model(model)
	at := slices.Index(of.Blobs, after)
	if at < 0 || !of.HasTensors() {
		return nil, 0
	}
	for _, b := range slices.Concat(of.Blobs[at+1:], of.Blobs[:at]) { // concurrent requests arrive in any order
		if m.spool.Came(b.Digest) == b.Size {
			continue
		}
		if b.Size > maxPushedAhead-size {
			break
		}
		next, size = append(next, b), size+b.Size
	}
	return next, size
}

// pushBatch has the engine push blobs of a model into the spool, and verifies those that have arrived.
func (m *Models) pushBatch(ctx context.Context, name manifest.Name, model string, batch []manifest.Blob) error {
	var wanted []manifest.Wanted
	var partials []*blob.Partial
	for _, b := range batch {
		defer m.spool.Use(b.Digest)()
		p, err := m.spool.Open(b.Digest, b.Size)
		if err != nil {
			return err
		}
		wanted = append(wanted, manifest.Wanted{Blob: b, To: p.Writer()})
		partials = append(partials, p)
	}
	_, err := m.stock.Push(ctx, name, model, wanted...)
	for _, p := range partials {
		err = cmp.Or(err, p.Verify(ctx))
	}
	return err
}
