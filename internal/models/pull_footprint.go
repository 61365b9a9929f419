package models

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// headerTimeout is how long a pull waits for the header of a model's file. The largest headers have about 15 MB.
const headerTimeout = 20 * time.Second

// footprintForPull returns what the leader should know about a model before its download; nil if nothing is known. If the leader may split
// the model, this includes whether llama.cpp can read it.
func (m *Models) footprintForPull(ctx context.Context, name manifest.Name, model manifest.Manifest) *cluster.Footprint {
	if known := m.stock.Footprint(model.Model); known != nil || !mayNeedSplit(m.deps.View(), model) {
		return known
	}

	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	remote := m.upstream.Remote(name)
	whyOllamaOnly := gguf.OllamaOnly(model, func(b manifest.Blob) (io.ReadCloser, error) {
		return remote.Open(ctx, b.Digest, 0, min(b.Size, gguf.MaxHeader))
	})

	if whyOllamaOnly == "" {
		return nil
	}
	return &cluster.Footprint{OllamaOnly: whyOllamaOnly}
}

// mayNeedSplit reports whether a model may need a split, and no node has read its header yet.
func mayNeedSplit(view *cluster.View, model manifest.Manifest) bool {
	anyLendsMemory := false
	anyIsSmall := false
	for _, n := range view.Nodes {
		if slices.ContainsFunc(n.Models, func(m cluster.Model) bool { return m.Digest == model.Model && m.Footprint.Memory(0) > 0 }) {
			return false
		}

		anyLendsMemory = anyLendsMemory || n.Lends != nil
		takesOverHalf := model.Size() > n.ForModels().All.Total/2
		anyIsSmall = anyIsSmall || takesOverHalf
	}
	return anyLendsMemory && anyIsSmall
}
