package gguf

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// This file reads from a header what each layer keeps of a conversation: a KV cache, a recurrent state, or nothing.

const (
	maxLayers   = 1 << 12
	maxElements = 1 << 30 // in the KV cache for one token, or in the recurrent state of one layer

	// These are the bytes of an element of the KV cache in f16, and of the recurrent state.
	elementSize      = 2
	stateElementSize = 4
)

// addCache adds the caches of a file's layers. Ollama uses the layers for multi-token prediction only if draftTokens is set. It then
// keeps a copy of the recurrent state for each drafted token, so that it can take the token back.
func (m *metadata) addCache(sum *cluster.Footprint, draftTokens int64) error {
	layers, err := m.caches()
	if err != nil {
		return err
	}

	mtpLayers := min(int(m.number("nextn_predict_layers")), len(layers))
	copies := int64(1)
	if mtpLayers > 0 && draftTokens > 0 {
		sum.Draft = cmp.Or(sum.Draft, cluster.DraftMTP)
		copies += draftTokens
	} else {
		layers = layers[:len(layers)-mtpLayers]
	}

	for _, layer := range layers {
		sum.PerToken += layer.PerToken
		sum.RecurrentState += copies * layer.RecurrentState
		sum.SlidingWindow = max(sum.SlidingWindow, layer.SlidingWindow)
		if layer.SlidingWindow == 0 {
			sum.PerLaterToken += layer.PerToken
		}
	}
	return nil
}

// caches returns the layers without their weights.
func (m *metadata) caches() ([]cluster.Layer, error) {
	count := m.number("block_count")
	if count > maxLayers {
		return nil, bounded.TooMany(maxLayers, "layers")
	}

	// An encoder needs no cache, because it reads the whole text at once.
	layers := make([]cluster.Layer, count)
	if strings.Contains(m.architecture, "bert") {
		return layers, nil
	}

	heads := m.perLayer("attention.head_count", len(layers))
	cachedHeads := m.perLayer("attention.head_count_kv", len(layers))
	if cachedHeads == nil {
		cachedHeads = heads
	}
	perHead := m.elementsPerHead(heads)
	perSlidingHead := cmp.Or(m.number("attention.key_length_swa")+m.number("attention.value_length_swa"), perHead)
	latent := m.latentLength()

	// The last layers may use the caches of earlier ones.
	ownCaches := max(count-m.number("attention.shared_kv_layers"), 0)
	cachedHeads = cachedHeads[:min(int64(len(cachedHeads)), ownCaches)]

	var sum int64
	for i, headCount := range cachedHeads {
		elements := cmp.Or(latent, headCount*perHead)
		switch {
		case headCount == 0 || m.isRecurrent(i):
			layers[i].RecurrentState = m.recurrentState()
			continue
		case m.hasSlidingWindow(i):
			layers[i].SlidingWindow = int(m.number("attention.sliding_window"))
			elements = headCount * perSlidingHead
		}
		layers[i].PerToken = elementSize * elements

		// The limit is checked after each layer, because the sum could otherwise overflow.
		sum += elements
		if sum > maxElements {
			return nil, bounded.TooMany(maxElements, "KV cache elements per token")
		}
	}
	return layers, nil
}

// latentLength returns the length of the one vector that a layer with multi-head latent attention (MLA) keeps for a token, in place of
// the keys and values of all heads. It is 0 for other models, and for old files whose cache llama.cpp does not compress.
func (m *metadata) latentLength() int64 {
	rank := m.number("attention.kv_lora_rank")
	isCompressed := m.number("attention.key_length_mla") > 0 || m.architecture == "glm4moelite"
	if rank == 0 || !isCompressed {
		return 0
	}
	return rank + m.number("rope.dimension_count")
}

// isRecurrent reports whether a layer of a hybrid model has no attention. The layers for multi-token prediction come last, and have it.
func (m *metadata) isRecurrent(layer int) bool {
	interval := m.number("full_attention_interval")
	isMTP := int64(layer) >= m.number("block_count")-m.number("nextn_predict_layers")
	return interval > 1 && int64(layer+1)%interval != 0 && !isMTP
}

// recurrentState returns the bytes that a recurrent layer keeps for a slot: its state, and the last inputs of its convolution.
func (m *metadata) recurrentState() int64 {
	inner := float64(m.number("ssm.inner_size"))
	state := float64(m.number("ssm.state_size"))
	channels := inner + 2*float64(m.number("ssm.group_count"))*state
	lastInputs := float64(max(m.number("ssm.conv_kernel")-1, 0))

	// LFM2's layers have only a convolution.
	shortConvolution := float64(m.number("embedding_length")) * float64(max(m.number("shortconv.l_cache")-1, 0))
	return stateElementSize * int64(min(inner*state+lastInputs*channels+shortConvolution, maxElements))
}

// fullAttentionEvery has the n for which every nth layer attends to the whole context, for architectures whose files do not specify it.
var fullAttentionEvery = map[string]int64{
	"gemma2": 2, "gemma3": 6, "gemma3n": 5, "gemma4": 6, "gptoss": 2, "gpt-oss": 2, "cohere2": 4, "olmo3": 4, "laguna": 4,
}

// hasSlidingWindow reports whether a layer is known to attend only to a sliding window.
func (m *metadata) hasSlidingWindow(layer int) bool {
	if m.number("attention.sliding_window") == 0 {
		return false
	}

	// The pattern is either a flag for each layer, or a single number as in fullAttentionEvery.
	pattern := m.values[m.architecture+".attention.sliding_window_pattern"]
	if len(pattern) > 1 && layer < len(pattern) {
		return pattern[layer] != 0
	}
	every := cmp.Or(m.number("attention.sliding_window_pattern"), fullAttentionEvery[m.architecture])

	// The layer that attends to the whole context ends each period, except in Laguna, where it begins it.
	position := int64(layer) + 1
	if m.architecture == "laguna" {
		position--
	}
	return every > 1 && position%every != 0
}

// perLayer returns the value of a key for each layer, or nil if the key is missing. A file may have one number for all layers.
func (m *metadata) perLayer(key string, layers int) []int64 {
	all := m.values[m.architecture+"."+key]
	if len(all) == 1 {
		return slices.Repeat(all, layers)
	}
	return all[:min(len(all), layers)]
}

// elementsPerHead returns the length of an attention head's key plus that of its value, given the number of heads in each layer.
func (m *metadata) elementsPerHead(heads []int64) int64 {
	var defaultLength int64
	for _, n := range heads {
		if n > 0 {
			defaultLength = max(defaultLength, m.number("embedding_length")/n)
		}
	}

	keyLength := cmp.Or(m.number("attention.key_length"), defaultLength)
	valueLength := cmp.Or(m.number("attention.value_length"), defaultLength)
	return keyLength + valueLength
}
