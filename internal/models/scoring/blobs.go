package scoring

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// This file uploads and deletes the blobs of a copy. The caller holds Copies.changing.

// makeAnew makes a copy. It leaves nothing behind if that fails, unless the engine is gone.
func (c *Copies) makeAnew(ctx context.Context, model string, original manifest.Blob) (*record, error) {
	if remains := c.all()[original.Digest]; remains != nil {
		if err := c.remove(ctx, original.Digest, remains); err != nil {
			return nil, err
		}
	}

	source, err := c.host.Open(ctx, original)
	if err != nil {
		return nil, err
	}
	defer source.Close()
	rewritten, err := rerank.NewCopy(source, source.Size())
	if err != nil {
		return nil, err
	}
	if err := c.host.CheckRoom(ctx, rewritten.Size); err != nil {
		return nil, err
	}

	c.log.Info("making the scoring copy of a reranker for its first request", "model", model, "size", cluster.FormatPreciseSize(rewritten.Size))

	// Ollama wants the digest before the bytes, so they are computed twice instead of being stored.
	hash := sha256.New()
	if err := rewritten.Write(hash); err != nil {
		return nil, err
	}
	weights := manifest.Blob{Digest: hex.EncodeToString(hash.Sum(nil)), Size: rewritten.Size}
	r, config := newRecord(model, rewritten, weights)
	if err := c.saveRecord(original.Digest, r); err != nil {
		return nil, err
	}

	if err := c.upload(ctx, r, config, weights, rewritten); err != nil {
		return nil, errors.Join(err, c.remove(ctx, original.Digest, r))
	}
	return r, nil
}

// upload sends the manifest last, so that the engine never runs a copy that is incomplete.
func (c *Copies) upload(ctx context.Context, r *record, config string, weights manifest.Blob, rewritten *rerank.Copy) error {
	// The engine would respond without reading a blob that it has, which breaks the connection.
	if !c.engine.HasBlob(ctx, weights.Digest) {
		from, to := io.Pipe()
		written := make(chan struct{})
		go func() {
			defer close(written)
			to.CloseWithError(rewritten.Write(to))
		}()

		err := c.engine.Upload(ctx, weights, from)
		from.Close()
		<-written
		if err != nil {
			return err
		}
	}

	if err := c.uploadText(ctx, config); err != nil {
		return err
	}
	return c.uploadText(ctx, r.Manifest)
}

func (c *Copies) uploadText(ctx context.Context, text string) error {
	b := manifest.Blob{Digest: manifest.DigestOf([]byte(text)), Size: int64(len(text))}
	return c.engine.Upload(ctx, b, strings.NewReader(text))
}

// remove unloads and deletes a copy, or what is left of it.
func (c *Copies) remove(ctx context.Context, weights string, r *record) error {
	// This fails for a copy that is incomplete, which cannot be loaded either.
	_ = c.engine.Do(ctx, dialect.GenerateRoute, map[string]any{"model": r.name(), "keep_alive": 0})

	// The engine finds the other blobs only through the manifest, which it may have pruned first.
	if err := c.uploadText(ctx, r.Manifest); err != nil {
		return fmt.Errorf("delete the scoring copy of %s: %w", r.Model, err)
	}
	if err := c.engine.Delete(ctx, r.name()); err != nil && !errors.Is(err, install.ErrNoModel) {
		return fmt.Errorf("delete the scoring copy of %s: %w", r.Model, err)
	}
	return c.deleteRecord(weights)
}
