package cluster

import "cmp"

// Footprint is what a model's files say about the memory that it needs. Sizes are in bytes, and zero means unknown.
type Footprint struct {
	Weights  int64 `json:"weights"`        // of all files, with a draft model and a projector
	Read     int64 `json:"read,omitempty"` // the weights that each token needs: a small part in a mixture of experts
	PerToken int64 `json:"per_token"`      // of the KV cache in f16, for each token of context
	Context  int   `json:"context"`        // the model's greatest context length in tokens
	// PerLaterToken is PerToken for the tokens beyond the model's sliding window; 0 if it has none.
	PerLaterToken int64 `json:"per_later_token,omitempty"`
	// OllamaOnly says why only Ollama reads the model: its architecture, or "safetensors". Such a model cannot be split, because split
	// models run on llama.cpp. It is "" if llama.cpp reads it too, or if that is unknown.
	OllamaOnly string `json:"ollama_only,omitempty"`

	// SlidingWindow is the length of the sliding window in tokens.
	SlidingWindow int `json:"sliding_window,omitempty"`
	// RecurrentState is what the recurrent layers keep for each slot, whatever the window.
	RecurrentState int64 `json:"recurrent_state,omitempty"`
	// InRAM is the part of Weights that never goes to a GPU: the input embeddings.
	InRAM int64 `json:"in_ram,omitempty"`
	// Tied is the part of Weights that is both in RAM and on the GPU: input embeddings that also serve as the output matrix.
	Tied int64 `json:"tied,omitempty"`
	// Projector is the part of Weights that reads images or sound.
	Projector int64 `json:"projector,omitempty"`
	// Draft says how the model drafts tokens for speculative decoding; "" if it does not.
	Draft Draft `json:"draft,omitempty"`

	// Measured says that PerToken and PerLaterToken come from loads on the model's node, which have disproved the figures of the files.
	Measured bool `json:"measured,omitempty"`
}

// Draft is a way to draft tokens.
type Draft string

// The ways to draft.
const (
	DraftModel Draft = "model" // a second, small model in a file of its own
	DraftMTP   Draft = "mtp"   // the model's own layers for multi-token prediction
)

// LoadOptions are the settings of a load that determine its memory.
type LoadOptions struct {
	Tokens      int    // the context window of each slot
	Slots       int    // 0 means one
	KVCacheType string // as in OLLAMA_KV_CACHE_TYPE; "" means f16
	// SharedCache says that all slots share one KV cache of Tokens.
	SharedCache bool
	// Batch is the number of tokens that are computed at once. 0 means usualBatch.
	Batch int
}

// usualBatch is llama.cpp's default batch size.
const usualBatch = 512

// Estimate is the memory that a load takes, in bytes.
type Estimate struct {
	Weights int64 // without those that stay in RAM
	Cache   int64 // the KV cache and the recurrent state
	Compute int64 // the buffers for intermediate results
}

// GPU returns the VRAM that the load takes on a GPU that has room for it, without the driver's share.
func (e Estimate) GPU() int64 { return e.Weights + e.Cache + e.Compute }

// Estimate returns the memory that llama.cpp allocates for the model. TestFieldEstimate compares the two.
func (f *Footprint) Estimate(o LoadOptions) Estimate {
	if f == nil {
		return Estimate{}
	}

	// Another node may report any figures, so the arithmetic uses floats, which do not overflow.
	slots := float64(max(o.Slots, 1))
	caches := slots
	slotsPerCache := 1
	if o.SharedCache {
		caches = 1
		slotsPerCache = max(o.Slots, 1)
	}

	batch := cmp.Or(o.Batch, usualBatch)
	sliding := o.Tokens
	if f.PerLaterToken > 0 {
		sliding = slidingCells(f.SlidingWindow, o.Tokens, batch, slotsPerCache)
	}
	kvCache := float64(sliding)*float64(f.PerToken) + float64(o.Tokens-sliding)*float64(f.PerLaterToken)

	return Estimate{
		Weights: boundedBytes(float64(f.Weights) - float64(f.InRAM)),
		Cache:   boundedBytes(caches*kvCache*sizeBesideF16(o.KVCacheType) + slots*float64(f.RecurrentState)),
		Compute: boundedBytes(f.computeBuffers(o.Tokens, batch)),
	}
}

// slidingCells returns how many tokens a layer with a sliding window keeps: that window for each slot of the cache, and a batch. If the
// window's length is unknown, that of Gemma stands in.
func slidingCells(window, tokens, batch, slots int) int {
	const usualWindow = 1024
	return min(tokens, slots*cmp.Or(BoundedTokens(window), usualWindow)+batch)
}

// sizeBesideF16 returns the size of a KV cache's type, divided by that of f16.
func sizeBesideF16(kvCacheType string) float64 {
	switch kvCacheType {
	case "q8_0":
		return 34.0 / 64
	case "q4_0":
		return 18.0 / 64
	}
	return 1
}

// computeBuffers returns the size of the buffers for intermediate results, with flash attention. Each token of a batch has its
// activations, and a row of the attention mask.
func (f *Footprint) computeBuffers(tokens, batch int) float64 {
	const (
		// Models of 4 to 32 billion parameters take between 170 and 340 KiB.
		activations = 256 << 10
		// A projector's buffers take about a third of its weights.
		projectorShare = 3
	)

	mask := 2 * float64(tokens)
	perToken := activations + mask
	if f.Draft != "" {
		perToken += activations/2 + mask
	}
	return float64(batch)*perToken + float64(f.Projector)/projectorShare
}

func boundedBytes(bytes float64) int64 { return int64(min(max(bytes, 0), MaxMemory)) }

// Memory returns the bytes of RAM and VRAM together that the model's weights and cache need with a context window; 0 when unknown.
// The callers keep a share of the memory free, which covers the compute buffers.
func (f *Footprint) Memory(tokens int) int64 {
	if f == nil || f.Weights == 0 {
		return 0
	}
	return boundedBytes(float64(f.Weights)) + f.Estimate(f.trainedFor(tokens)).Cache
}

// VRAM returns the bytes that the model needs with a context window to run wholly on a GPU; 0 when unknown.
func (f *Footprint) VRAM(tokens int) int64 {
	if f == nil || f.Weights == 0 {
		return 0
	}
	return f.Estimate(f.trainedFor(tokens)).GPU()
}

// trainedFor returns the options for a window. Ollama lowers it to the length for which the model was trained.
func (f *Footprint) trainedFor(tokens int) LoadOptions {
	if f.Context > 0 {
		tokens = min(tokens, f.Context)
	}
	return LoadOptions{Tokens: tokens}
}

// HasSeveralCaches reports whether llama.cpp allocates more than one KV cache or compute buffer for the model. /api/ps then counts
// only the last of each kind.
func (f *Footprint) HasSeveralCaches() bool {
	return f != nil && (f.PerLaterToken > 0 || f.Draft != "")
}

// IsMeasured returns Measured, or false for nil.
func (f *Footprint) IsMeasured() bool { return f != nil && f.Measured }

// WithGuessedCache returns the Footprint with a guess at the KV cache if its size is unknown.
func (f Footprint) WithGuessedCache() Footprint {
	const (
		// A token is assumed to take the model's size divided by this, as a dense 8B model of 5 GB takes 128 KiB for one.
		sizeDivisor   = 1 << 15
		leastPerToken = 1 << 10
		mostPerToken  = 160 << 10
	)
	if f.PerToken <= 0 {
		f.PerToken = min(max(f.Weights/sizeDivisor, leastPerToken), mostPerToken)
	}
	return f
}

// Shape returns the model's Footprint. If only the engine can read the files, their size stands in for the weights.
func (m Model) Shape() Footprint {
	var f Footprint
	if m.Footprint != nil {
		f = *m.Footprint
	}
	if f.Weights == 0 {
		// InRAM then assumes embeddings that are not quantized. They are at most about two thirds of a file.
		f.Weights = m.Size
		f.InRAM = min(f.InRAM, m.Size/3*2)
	}
	return f
}
