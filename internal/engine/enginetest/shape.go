package enginetest

import "cmp"

const (
	// fullAttentionEvery says which layers of a model with a sliding window attend to the whole context: every sixth.
	fullAttentionEvery = 6
	// microBatch is the number of tokens that llama.cpp keeps in addition to a sliding window.
	microBatch = 512

	kvHeads    = 8
	headLength = 128
	// layerBytes is what one token takes in one layer: a key and a value for each head, in 16 bits.
	layerBytes = 2 * 2 * kvHeads * headLength
)

func (m Model) layers() int64 { return max(m.PerToken/layerBytes, 1) }

// cacheBytes returns the size of the KV cache of all slots.
func (m Model) cacheBytes(l layout) int64 {
	tokens := l.context * l.slots
	if l.isShared {
		tokens = l.context
	}
	if m.SlidingWindow == 0 {
		return m.PerToken * int64(tokens)
	}

	// Each slot has a sliding window of its own, also in a shared cache.
	slidingTokens := min(tokens, l.slots*(m.SlidingWindow+microBatch))
	full := m.layers() / fullAttentionEvery
	sliding := m.layers() - full
	return layerBytes * (full*int64(tokens) + sliding*int64(slidingTokens))
}

// describeShape adds the layers to the model_info of /api/show, so that a node can estimate the size of the KV cache.
func (m Model) describeShape(info map[string]any) {
	info["fake.block_count"] = m.layers()
	info["fake.attention.head_count"] = kvHeads
	info["fake.attention.head_count_kv"] = kvHeads
	info["fake.embedding_length"] = int(kvHeads * headLength * cmp.Or(m.ShownScale, 1))
	if m.SlidingWindow > 0 {
		info["fake.attention.sliding_window"] = m.SlidingWindow
		info["fake.attention.sliding_window_pattern"] = fullAttentionEvery
	}
}
