package models

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/scoring"
	"github.com/ollamamax/ollamamax/internal/models/stock"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// This file connects package scoring to the engine's models and to the node's disk.

// scoringDir is the folder in spoolDir with the records of the scoring copies.
const scoringDir = "scoring"

const errOutdatedForScoring = rerank.Unavailable(
	"this node's Ollama is too old to run its scoring copy: update Ollama to " + cluster.OldestOllama + " or later")

// ScoringCopies are the scoring copies of the rerankers in this node's Ollama.
type ScoringCopies struct {
	*scoring.Copies
	m *Models
}

// ScoringCopies returns the scoring copies.
func (m *Models) ScoringCopies() ScoringCopies { return ScoringCopies{m.scoring, m} }

// Of returns a model's scoring copy, and makes it if necessary. The error is a rerank.Unsupported if no node could do that, and a
// rerank.Unavailable if this one cannot.
func (s ScoringCopies) Of(ctx context.Context, held cluster.Model) (rerank.Runnable, error) {
	if !s.m.config.Load().ScoringCopies {
		return rerank.Runnable{}, rerank.Unavailable("it needs a scoring copy, and models.scoring_copies is false on this node")
	}

	// An outdated Ollama could neither run the copy nor delete it.
	if s.m.hasOutdatedOllama() {
		return rerank.Runnable{}, errOutdatedForScoring
	}

	weights, err := s.m.onlyWeights(ctx, held)
	if err != nil {
		return rerank.Runnable{}, err
	}
	runnable, err := s.Get(ctx, held.Name, weights)

	_, isUnsupported := errors.AsType[rerank.Unsupported](err)
	_, isUnavailable := errors.AsType[rerank.Unavailable](err)
	isExplained := isUnsupported || isUnavailable
	if err != nil && !isExplained && ctx.Err() == nil {
		err = rerank.Unavailable("its scoring copy cannot be made: " + err.Error())
	}
	return runnable, err
}

// onlyWeights returns the one file with a model's weights.
func (m *Models) onlyWeights(ctx context.Context, held cluster.Model) (manifest.Blob, error) {
	isScanned := func(model stock.Model) bool { return len(model.Blobs) > 0 && m.stock.Uses(model.Blobs[0].Digest) }
	model, _ := m.stock.Model(held.Digest)
	if !isScanned(model) {
		m.stock.Rescan(ctx)
		model, _ = m.stock.Model(held.Digest)
	}
	if !isScanned(model) {
		return manifest.Blob{}, rerank.Unavailable("this node can neither read its files nor have Ollama send them: run `ollamamax doctor`")
	}

	var files []manifest.Blob
	for _, b := range model.Blobs {
		if b.MediaType == manifest.WeightsMediaType || b.MediaType == manifest.AdapterMediaType {
			files = append(files, b)
		}
	}
	if len(files) != 1 {
		return manifest.Blob{}, rerank.Unsupported("it has an adapter, or its weights are not in one file")
	}
	return files[0], nil
}

// sweepScoringCopies deletes the copies whose models are gone. The stock must be complete.
func (m *Models) sweepScoringCopies(ctx context.Context) {
	keep := func(weights string) bool { return m.config.Load().ScoringCopies && m.stock.Uses(weights) }
	if err := m.scoring.Sweep(ctx, keep); err != nil {
		m.deps.Log.Debug("cannot delete a scoring copy; will retry", "err", err)
	}
}

// DeleteScoringCopies deletes all scoring copies that the node with this data directory has put into an engine.
func DeleteScoringCopies(ctx context.Context, dataDir string, engine http.RoundTripper) error {
	log := slog.New(slog.DiscardHandler)
	copies := scoring.Open(log, filepath.Join(dataDir, spoolDir, scoringDir), install.New(install.Deps{Log: log, Engine: engine}), nil)
	return copies.Sweep(ctx, func(string) bool { return false })
}

// scoringHost is the scoring.Host.
type scoringHost struct{ m *Models }

func (h scoringHost) Run(work func(context.Context) error) error {
	// The model may be deleted meanwhile.
	defer h.m.Rescan()

	done := make(chan error, 1)
	if _, running := h.m.life.Go(func(ctx context.Context) { done <- work(ctx) }); !running {
		return peercall.ErrStopping
	}
	return <-done
}

func (h scoringHost) CheckRoom(ctx context.Context, bytes int64) error {
	if noRoom, found := errors.AsType[*blob.NoRoomError](h.m.checkDiskSpace(ctx, 0, bytes)); found {
		return noRoom
	}
	return nil
}

func (h scoringHost) Open(ctx context.Context, b manifest.Blob) (blob.Source, error) {
	if h.m.stock.Locked() {
		return h.openPushed(ctx, b)
	}

	source, err := h.m.stock.Open(b.Digest)
	if err != nil || h.m.config.Load().CheckRate == 0 {
		return source, err
	}

	hash := sha256.New()
	_, err = io.Copy(hash, io.NewSectionReader(source, 0, source.Size()))
	if err == nil && hex.EncodeToString(hash.Sum(nil)) != b.Digest {
		err = errors.New("the model's file is damaged: delete the model, and pull it again")
	}
	if err != nil {
		return nil, errors.Join(err, source.Close())
	}
	return source, nil
}

// openPushed has the engine push a blob into the spool, where it stays until it is closed.
func (h scoringHost) openPushed(ctx context.Context, b manifest.Blob) (blob.Source, error) {
	pushed := spooledBlob{m: h.m, digest: b.Digest, release: h.m.spool.Use(b.Digest)}
	err := h.m.push(ctx, b.Digest)
	if err == nil {
		pushed.Partial, err = h.m.spool.Get(b.Digest)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("get its file from Ollama: %w", err), pushed.Close())
	}
	return pushed, nil
}

type spooledBlob struct {
	*blob.Partial
	m       *Models
	digest  string
	release func()
}

// Close deletes the blob at once, unless a transfer or a repair uses it too.
func (s spooledBlob) Close() error {
	s.release()
	defer s.m.publishSoon()

	isNeeded := func(digest string) bool {
		return digest != s.digest || s.m.supplier.Has(digest) || s.m.isRepairing(digest)
	}
	return s.m.spool.Sweep(time.Now(), 0, isNeeded)
}
