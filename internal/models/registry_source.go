package models

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registry"
	"github.com/ollamamax/ollamamax/internal/models/supply"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// source provides the manifests and blobs that the internal registry serves to the engine. Its methods identify a model by its digest.
type source struct{ m *Models }

// Manifest returns the manifest of a model that is being fetched, or was.
func (s source) Manifest(_ context.Context, model string) ([]byte, error) {
	known, ok := s.m.stock.Model(model)
	if !ok {
		return nil, fmt.Errorf("manifest %s: %w", short(model), registry.ErrNotHeld)
	}
	return known.Data, nil
}

// Size returns how many bytes a blob of the model has.
func (s source) Size(_ context.Context, model, digest string) (int64, error) {
	b, err := s.blob(model, digest)
	return b.Size, err
}

func (s source) blob(model, digest string) (manifest.Blob, error) {
	if b, ok := s.parsed(model).Blob(digest); ok {
		return b, nil
	}
	return manifest.Blob{}, fmt.Errorf("blob %s of model %s: %w", short(digest), short(model), registry.ErrNotHeld)
}

// parsed returns a model's manifest, or an empty one. It prefers the copy of a running fetch, because the saved one would be read and
// parsed again for each blob.
func (s source) parsed(model string) manifest.Manifest {
	if fetched := s.m.fetchedManifest(model); fetched != nil {
		return *fetched
	}
	kept, _ := s.m.stock.Model(model)
	return kept.Manifest
}

// Open returns a part of a blob. Reads wait for the pieces that have not come yet.
func (s source) Open(ctx context.Context, model, digest string, offset, length int64) (io.ReadCloser, error) {
	b, err := s.blob(model, digest)
	if err != nil {
		return nil, err
	}
	origin, ok := s.m.fetchedOrigin(model)
	if !ok {
		return nil, fmt.Errorf("blob %s: model %s is not being fetched: %w", short(digest), short(model), registry.ErrNotHeld)
	}

	// Join the blob's download, and wait until its first bytes can be read.
	download, release := s.m.supplier.Get(b, origin)
	select {
	case <-download.Coming():
	case <-download.Done():
		if download.Err() != nil {
			release()
			return nil, markPermanent(download.Err())
		}
	case <-ctx.Done():
		release()
		return nil, context.Cause(ctx)
	}
	return &waitingReader{ctx: ctx, supply: download, release: release, offset: offset, end: offset + length}, nil
}

// markPermanent wraps a download error in registry.ErrNotHeld if the engine should not retry after it.
func markPermanent(err error) error {
	for _, permanent := range []error{blob.ErrFull, blob.ErrWrong, upstream.ErrNoModel, upstream.ErrDenied, upstream.ErrUnavailable} {
		if errors.Is(err, permanent) {
			return fmt.Errorf("%w: %w", registry.ErrNotHeld, err)
		}
	}
	return err
}

// waitingReader reads a part of a blob while it is being downloaded.
type waitingReader struct {
	ctx         context.Context
	supply      *supply.Supply
	release     func()
	offset, end int64
}

func (r *waitingReader) Read(b []byte) (int, error) {
	if r.offset >= r.end {
		return 0, io.EOF
	}
	b = b[:min(int64(len(b)), r.end-r.offset)]

	partial := r.supply.Partial()
	for {
		// The channel is taken before the read, so that a piece which arrives in between is not missed.
		changed := partial.Changed()
		n, err := partial.ReadAt(b, r.offset)
		if n > 0 {
			r.offset += int64(n)
			return n, nil
		}
		if !errors.Is(err, blob.ErrAbsent) {
			return 0, err
		}

		select {
		case <-changed:
		case <-r.supply.Done():
			if r.supply.Err() != nil {
				return 0, markPermanent(r.supply.Err())
			}
		case <-r.ctx.Done():
			return 0, context.Cause(r.ctx)
		}
	}
}

func (r *waitingReader) Close() error {
	r.release()
	return nil
}
