// Package gguf reads from a model's GGUF files how much memory the model needs: for its weights, and for the key-value cache of each token
// of context. OfModel returns it for the whole model, LayoutOf for each layer. OllamaOnly reports whether llama.cpp can read the files.
package gguf

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// maxInfoValue is the most bytes of a value that OfInfo parses.
const maxInfoValue = 1 << 12

// OfModel returns the memory that a model needs with all its files. Path returns the path of a blob. Footprint.Context is the context
// length of the model itself, not of its draft model.
func OfModel(m manifest.Manifest, path func(digest string) string) (cluster.Footprint, error) {
	sum, err := footprintOf(m, onDisk(path))
	if err != nil {
		return sum, err
	}
	sum.OllamaOnly = OllamaOnly(m, func(b manifest.Blob) (io.ReadCloser, error) { return sharedfile.Open(path(b.Digest)) })
	return sum, nil
}

// blobKind returns the role of a blob in its model, such as "model" or "projector".
func blobKind(b manifest.Blob) string {
	return strings.TrimPrefix(b.MediaType, "application/vnd.ollama.image.")
}

// footprintOf adds up the weights and the caches of a model's files.
func footprintOf(m manifest.Manifest, from files) (sum cluster.Footprint, err error) {
	draftTokens := draftTokensOf(m, from)
	for _, b := range m.Blobs {
		switch kind := blobKind(b); kind {
		case "model", "draft":
			if err := addFile(&sum, b, from, draftTokens); err != nil {
				return cluster.Footprint{}, fmt.Errorf("read header of blob %s: %w", b.Digest, err)
			}
		case "projector":
			sum.Weights += b.Size
			sum.Projector += b.Size
		case "adapter":
			sum.Weights += b.Size
		}
	}
	forgetUnusedWindow(&sum)

	// The tensors only refine the estimate, so it is no error if they cannot be read.
	if layout, err := layoutFrom(m, from); err == nil {
		sum.Read = layout.Rest.Read
		for _, layer := range layout.Layers {
			sum.Read += layer.Read
		}
		sum.InRAM = layout.InRAM
		sum.Tied = layout.Tied
		sum.Projector += layout.InlineProjector
	}
	return sum, nil
}

// addFile adds the weights and the cache of a file of the model or of its draft model.
func addFile(sum *cluster.Footprint, b manifest.Blob, from files, draftTokens int64) error {
	h, err := from.header(b, false)
	if err != nil {
		return err
	}

	sum.Weights += b.Size
	if blobKind(b) == "draft" {
		sum.Draft = cluster.DraftModel
		return h.addCache(sum, 0)
	}
	sum.Context = max(sum.Context, int(h.number("context_length")))
	return h.addCache(sum, draftTokens)
}

// UsualDraftTokens is how many tokens Ollama drafts with a model's layers for multi-token prediction,
// unless the model's parameter draft_num_predict is 0.
const UsualDraftTokens = 4

// draftTokensOf returns how many tokens Ollama drafts if the model has the layers for that.
func draftTokensOf(m manifest.Manifest, from files) int64 {
	for _, b := range m.Blobs {
		if blobKind(b) == "params" {
			text, _ := bounded.ReadFile(from.path(b.Digest), maxParameters)
			if gjson.GetBytes(text, "draft_num_predict").Raw == "0" {
				return 0
			}
		}
	}
	return UsualDraftTokens
}

// Shown is what Ollama's /api/show says about a model's memory.
type Shown struct {
	Info          gjson.Result // its "model_info"
	DraftTokens   int64        // 0 if drafting is turned off
	HasDraftModel bool
}

// OfInfo returns the Footprint of a model that only the engine can read, or nil if it has no layers. Weights stays unknown, so that
// nobody plans to split such a model.
func OfInfo(shown Shown) *cluster.Footprint {
	h := &metadata{architecture: shown.Info.Get(`general\.architecture`).Str, values: map[string][]int64{}}
	for key, value := range shown.Info.ForEach {
		if len(h.values) == maxKeys || len(value.Raw) > maxInfoValue {
			continue
		}

		// Ollama may omit the elements of an array. The slice must not be nil then, because nil means a missing key, which gets a default.
		numbers := []int64{}
		for _, n := range value.Array() {
			numbers = append(numbers, n.Int()&math.MaxInt32)
		}
		h.values[key.Str] = numbers
	}

	f := &cluster.Footprint{Context: int(h.number("context_length"))}

	// The tensors are not shown. Only Gemma has embeddings for each layer, and Ollama's files keep them in BF16.
	const (
		gemmaVocabulary = 262144
		embeddingSize   = 2
	)
	perToken := min(h.number("embedding_length_per_layer_input")*h.number("block_count"), maxElements)
	f.InRAM = perToken * gemmaVocabulary * embeddingSize

	if shown.HasDraftModel {
		f.Draft = cluster.DraftModel
	}
	err := h.addCache(f, shown.DraftTokens)
	if err != nil || h.number("block_count") == 0 {
		return nil
	}
	forgetUnusedWindow(f)
	return f
}

// forgetUnusedWindow removes the sliding window if all tokens cost the same.
func forgetUnusedWindow(f *cluster.Footprint) {
	if f.PerLaterToken == f.PerToken {
		f.PerLaterToken = 0
		f.SlidingWindow = 0
	}
}
