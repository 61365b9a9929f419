package cluster

import (
	"errors"
	"fmt"
)

// A model that is too large for one machine is split by layers. Its head node has the model's files, and other nodes, the lenders, lend
// it their memory and compute some of the layers.

// Layout is how a model's weights and cache are divided into layers. Machines that run a model together divide it between layers.
type Layout struct {
	Layers []Layer
	// Rest is what belongs to no layer: embeddings, output matrix, projectors. The machine with the model's files keeps all of it.
	Rest Layer
	// InRAM, Tied and InlineProjector are parts of Rest; see Footprint.InRAM, Footprint.Tied and Footprint.Projector.
	InRAM, Tied, InlineProjector int64
	// Width is how many numbers one layer passes on to the next for each token, and Vocabulary how many tokens the model knows.
	Width, Vocabulary int
	// Context is how many tokens of context the model's Modelfile asks for; 0 if it does not say.
	Context int
}

// Layer is the size of a part of a model, in bytes.
type Layer struct {
	Weights int64
	// Read is how much of the weights each token needs. A layer with experts needs only some of them.
	Read int64
	// PerToken is the layer's part of the KV cache, for each token of context.
	PerToken int64
	// SlidingWindow is the number of tokens to which the layer attends; 0 if it attends to all.
	SlidingWindow int
	// RecurrentState is what a recurrent layer keeps instead of a KV cache.
	RecurrentState int64
}

// Memory returns the bytes that the layer's weights and cache need with a context window.
func (l Layer) Memory(tokens int) int64 {
	if l.SlidingWindow > 0 {
		tokens = slidingCells(l.SlidingWindow, tokens, usualBatch, 1)
	}
	alone := Footprint{Weights: l.Weights, PerToken: l.PerToken, RecurrentState: l.RecurrentState}
	estimate := alone.Estimate(LoadOptions{Tokens: tokens})
	return estimate.Weights + estimate.Cache
}

// MaxLenders is the most machines that lend memory for one model. Each one costs a round trip for each token, and the response pauses if
// any of them fails.
const MaxLenders = 3

// GPU is a GPU that may compute layers of a split model.
type GPU struct {
	Name string // as llama.cpp's programs call it
	Free int64  // bytes of memory
}

// LoanRequest is what the head node of a split model asks of a lender.
type LoanRequest struct {
	Bytes  int64   // total memory
	Layers []int64 // bytes of memory for each layer; without them, one device computes the whole part
	GPUs   int     // the most GPUs that the lender may use
}

// FillGPUs gives each GPU as many consecutive layers as fit, and returns their number for each GPU. layers has each layer's size in bytes.
func FillGPUs(gpus []GPU, layers []int64) []int {
	counts := make([]int, len(gpus))
	for i, gpu := range gpus {
		free := gpu.Free - GPUHeadroom
		for len(layers) > 0 && layers[0] <= free {
			free -= layers[0]
			layers = layers[1:]
			counts[i]++
		}
	}
	return counts
}

// ErrOllamaOnly says that a model cannot be split, because llama.cpp cannot read it.
var ErrOllamaOnly = errors.New("only Ollama's own runner can read this file")

// CannotSpread returns a human-readable ErrOllamaOnly if llama.cpp cannot read the model; nil if it can, or if nobody knows.
func (f *Footprint) CannotSpread(model string) error {
	if f == nil || f.OllamaOnly == "" {
		return nil
	}
	return fmt.Errorf("%s cannot be split across nodes: %w (%.40q), and split models run on plain llama.cpp. "+
		"Use a GGUF of the same model that was made for llama.cpp", model, ErrOllamaOnly, f.OllamaOnly)
}
