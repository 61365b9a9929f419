// Package gguf reads from a model's GGUF files how much memory the model needs: for its weights, and for the key-value cache of each token
// of context. OfModel returns it for the whole model, LayoutOf for each layer. OllamaOnly reports whether llama.cpp can read the files.
package gguf

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const (
	maxLayers   = 1 << 12
	maxElements = 1 << 30 // in the cache, for one token

	// elementSize is the bytes of an element of the cache, unless somebody sets OLLAMA_KV_CACHE_TYPE.
	elementSize = 2
)

// OfModel returns the memory that a model needs with all its files. Path returns the path of a blob. Footprint.Context is the context
// length of the model itself, not of its draft model.
func OfModel(m manifest.Manifest, path func(digest string) string) (cluster.Footprint, error) {
	sum, err := footprintOf(m, onDisk(path))
	if err != nil {
		return sum, err
	}
	sum.OllamaOnly = OllamaOnly(m, func(b manifest.Blob) (io.ReadCloser, error) { return os.Open(path(b.Digest)) })
	return sum, nil
}

func footprintOf(m manifest.Manifest, from files) (sum cluster.Footprint, err error) {
	for _, b := range m.Blobs {
		kind := strings.TrimPrefix(b.MediaType, "application/vnd.ollama.image.")
		switch kind {
		case "model", "draft":
			h, err := from.header(b, false)
			if err == nil {
				err = h.addCache(&sum)
			}
			if err != nil {
				return cluster.Footprint{}, fmt.Errorf("read header of blob %s: %w", b.Digest, err)
			}
			if kind == "model" {
				sum.Context = max(sum.Context, int(h.number("context_length")))
			}
		case "projector", "adapter":
		default:
			continue
		}
		sum.Weights += b.Size
	}
	if sum.PerLaterToken == sum.PerToken {
		sum.PerLaterToken = 0
	}
	if l, err := layoutFrom(m, from); err == nil { // only to compare machines
		sum.Read = l.Rest.Read
		for _, layer := range l.Layers {
			sum.Read += layer.Read
		}
	}
	return sum, nil
}

// OfInfo returns what "model_info" of Ollama's /api/show tells about a model's KV cache and context length; nil if it has no layers.
// Weights stays unknown, so that nobody plans to split a model whose file only the engine can read.
func OfInfo(info gjson.Result) *cluster.Footprint {
	h := &metadata{architecture: info.Get(`general\.architecture`).Str, values: map[string][]int64{}}
	for key, value := range info.ForEach {
		if len(h.values) == maxKeys || len(value.Raw) > maxLayers {
			continue
		}
		numbers := []int64{} // not nil: Ollama may omit the elements of an array, and then no default applies
		for _, n := range value.Array() {
			numbers = append(numbers, n.Int()&math.MaxInt32)
		}
		h.values[key.Str] = numbers
	}
	f := &cluster.Footprint{Context: int(h.number("context_length"))}
	err := h.addCache(f)
	if err != nil || h.number("block_count") == 0 {
		return nil
	}
	if f.PerLaterToken == f.PerToken {
		f.PerLaterToken = 0
	}
	return f
}

// addCache adds the bytes that each token takes in the KV cache.
func (m *metadata) addCache(sum *cluster.Footprint) error {
	elements, err := m.cache()
	for layer, n := range elements {
		sum.PerToken += elementSize * n
		if !m.slides(layer) {
			sum.PerLaterToken += elementSize * n
		}
	}
	return err
}

// fullAttentionEvery says which layers attend to the whole context, for the architectures whose files do not specify it.
var fullAttentionEvery = map[string]int64{
	"gemma2": 2, "gemma3": 6, "gemma3n": 5, "gemma4": 6, "gptoss": 2, "gpt-oss": 2, "cohere2": 4, "olmo3": 4,
}

// slides reports whether a layer is known to attend only to a sliding window.
func (m *metadata) slides(layer int) bool {
	if m.number("attention.sliding_window") == 0 {
		return false
	}
	pattern := m.values[m.architecture+".attention.sliding_window_pattern"]
	if len(pattern) > max(layer, 1) {
		return pattern[layer] != 0
	}
	every := cmp.Or(m.number("attention.sliding_window_pattern"), fullAttentionEvery[m.architecture])
	return every > 1 && (int64(layer)+1)%every != 0
}

// cache returns the number of elements in the key-value cache for each token, by layer.
//
// Layers without a cache of their own do not count: recurrent layers, and layers that share another layer's cache. The result is too high
// for models with sliding-window attention (Gemma, gpt-oss) and for models that store the values within the keys (DeepSeek).
func (m *metadata) cache() (elements []int64, err error) {
	layers := m.number("block_count")
	if layers > maxLayers {
		return nil, bounded.TooMany(maxLayers, "layers")
	}
	perLayer := func(key string) []int64 { // the file may have one number for all layers
		all := m.values[m.architecture+"."+key]
		if len(all) == 1 {
			return slices.Repeat(all, int(layers))
		}
		return all[:min(len(all), int(layers))]
	}
	heads := perLayer("attention.head_count")
	cachedHeads := perLayer("attention.head_count_kv")
	if cachedHeads == nil {
		cachedHeads = heads
	}
	var defaultLength int64 // of a head's keys or values
	for _, n := range heads {
		if n > 0 {
			defaultLength = max(defaultLength, m.number("embedding_length")/n)
		}
	}
	length := cmp.Or(m.number("attention.key_length"), defaultLength) + cmp.Or(m.number("attention.value_length"), defaultLength)
	interval, ownCache := m.number("full_attention_interval"), layers-m.number("attention.shared_kv_layers")
	elements = make([]int64, layers)
	if strings.Contains(m.architecture, "bert") { // an encoder needs no cache: it reads the whole text at once
		return elements, nil
	}
	var sum int64
	for i, n := range cachedHeads {
		if int64(i) < ownCache && (interval <= 1 || (int64(i)+1)%interval == 0) {
			elements[i] = n * length
			sum += elements[i]
		}
		if sum > maxElements { // after each layer, or the sum could overflow
			return nil, bounded.TooMany(maxElements, "KV cache elements per token")
		}
	}
	return elements, nil
}
