// Package scoring keeps the scoring copies of rerankers in this node's Ollama. Package rerank says what such a copy is.
//
// A copy is uploaded as three blobs: its manifest, a configuration and the rewritten weights. Ollama runs it by the manifest's digest, and
// lists it nowhere. It prunes such blobs when it starts, and the next request then makes them again. The user's model is only read.
//
// Each copy has a record, which is written before any of its blobs. So whatever a crash leaves behind can be deleted.
//
// Start reading at Copies.Get.
package scoring

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/singleflight"

	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// Host is what the copies need of their node.
type Host interface {
	// Open returns a blob of one of the engine's models. The blob matches its digest, as far as the node checks that.
	Open(ctx context.Context, b manifest.Blob) (blob.Source, error)
	// CheckRoom returns a *blob.NoRoomError if the engine's disk is known to lack the space for so many bytes.
	CheckRoom(ctx context.Context, bytes int64) error
	// Run runs work and returns its error. Only the node's stop cancels it.
	Run(work func(context.Context) error) error
}

// Copies are the scoring copies of one engine. It is safe for concurrent use.
type Copies struct {
	log    *slog.Logger
	folder string
	engine *install.Installer
	host   Host

	making   singleflight.Group
	changing sync.Mutex // held while blobs are uploaded or deleted

	mu sync.Mutex
	// All keys are the digests of the original weights.
	records map[string]*record
	ready   map[string]bool  // the engine has been seen to have all blobs of the copy
	refused map[string]error // the weights cannot be rewritten
}

// Open reads the records in a folder, which need not exist.
func Open(log *slog.Logger, folder string, engine *install.Installer, host Host) *Copies {
	return &Copies{
		log: log, folder: folder, engine: engine, host: host,
		records: readRecords(folder), ready: map[string]bool{}, refused: map[string]error{},
	}
}

// Get returns the copy of some weights, and makes it if the engine lacks it. That goes on even if ctx ends.
func (c *Copies) Get(ctx context.Context, model string, weights manifest.Blob) (rerank.Runnable, error) {
	if ready, err := c.lookUp(weights.Digest); ready != nil || err != nil {
		return ready.runnable(), err
	}

	made := c.making.DoChan(weights.Digest, func() (any, error) {
		var r *record
		err := c.host.Run(func(ctx context.Context) (err error) {
			r, err = c.provide(ctx, model, weights)
			return err
		})
		return r, err
	})

	select {
	case result := <-made:
		return result.Val.(*record).runnable(), result.Err
	case <-ctx.Done():
		return rerank.Runnable{}, context.Cause(ctx)
	}
}

// lookUp returns the record of a copy that is ready, or why none can be made. It returns neither if that has yet to be found out.
func (c *Copies) lookUp(weights string) (*record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ready[weights] {
		return c.records[weights], nil
	}
	return nil, c.refused[weights]
}

// provide makes sure that the engine has a copy.
func (c *Copies) provide(ctx context.Context, model string, weights manifest.Blob) (r *record, err error) {
	c.changing.Lock()
	defer c.changing.Unlock()

	r = c.all()[weights.Digest]
	if r == nil || !c.isComplete(ctx, r) {
		r, err = c.makeAnew(ctx, model, weights)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.ready[weights.Digest] = err == nil
	if _, isFinal := errors.AsType[rerank.Unsupported](err); isFinal {
		c.refused[weights.Digest] = err
	}
	return r, err
}

func (c *Copies) isComplete(ctx context.Context, r *record) bool {
	isMissing := func(digest string) bool { return !c.engine.HasBlob(ctx, digest) }
	return !slices.ContainsFunc(r.digests(), isMissing)
}

// Doubt makes the next Get check whether the engine still has a copy.
func (c *Copies) Doubt(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for weights, r := range c.records {
		if r.name() == name {
			delete(c.ready, weights)
		}
	}
}

// NameOf returns the name of the copy of the weights whose digest begins with prefix, or "" if none has been made.
func (c *Copies) NameOf(prefix string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for weights, r := range c.records {
		if prefix != "" && strings.HasPrefix(weights, prefix) {
			return r.name()
		}
	}
	return ""
}

// Sweep deletes the copies of all weights for which keep returns false. It does nothing while a copy is being made.
func (c *Copies) Sweep(ctx context.Context, keep func(weights string) bool) (err error) {
	if !c.changing.TryLock() {
		return nil
	}
	defer c.changing.Unlock()

	for weights, r := range c.all() {
		if !keep(weights) {
			c.log.Info("deleting the scoring copy of a reranker, because it is no longer needed", "model", r.Model)
			err = errors.Join(err, c.remove(ctx, weights, r))
		}
	}
	return err
}

func (c *Copies) all() map[string]*record {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.records)
}
