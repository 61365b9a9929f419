package tinymodel

import (
	"fmt"
	"math"
)

// llama.cpp keeps earlier prompts with their checkpoints in 8 GiB of RAM. How many fit depends on the size of a checkpoint beside that of
// a token's keys and values. This file gives a model with one head the proportions of a real one.

const (
	scaledHead = 16
	// A checkpoint of Gemma 4 12B is as large as 20,000 tokens, and one of Qwen3.5 9B as 1,600.
	scaledSlidingHead = 320
	scaledWindow      = 1024
	scaledState       = 128
)

// ScaledCacheRAM is the value of LLAMA_ARG_CACHE_RAM, in MiB, that holds as many prompts of a model with ChatSpec.Scaled as the default
// holds of Qwen3.5 9B, Gemma 4 12B and Qwen3-Coder 30B.
var ScaledCacheRAM = map[Family]int{Qwen35: 21, Gemma4: 33, Dense: 6}

// scale resizes the heads of a model that has two layers, of which the first slides or is recurrent.
func (m *model) scale(family Family) {
	for _, key := range []string{"attention.key_length", "attention.value_length", "rope.dimension_count"} {
		m.kv[key] = uint32(scaledHead)
	}

	switch family {
	case Qwen35:
		m.kv["rope.dimension_sections"] = []int32{3, 3, 2, 0}
		m.resizeHead(1, scaledHead, 2*scaledHead)
	case Gemma4:
		for _, key := range []string{"attention.key_length_swa", "attention.value_length_swa", "rope.dimension_count_swa"} {
			m.kv[key] = uint32(scaledSlidingHead)
		}
		m.kv["attention.sliding_window"] = uint32(scaledWindow)
		m.replace("rope_freqs.weight", constant(1), scaledHead/2)

		for layer, length := range []int{scaledSlidingHead, scaledHead} {
			m.resizeHead(layer, length, length)
			m.replace(fmt.Sprintf("blk.%d.attn_q_norm.weight", layer), constant(headNorm/float32(math.Sqrt(float64(length)))), length)
		}
	default:
		m.resizeHead(0, scaledHead, scaledHead)
		m.resizeHead(1, scaledHead, scaledHead)
	}
}

// resizeHead gives a layer's only head another length. Qwen3.5's queries are longer, because they include a gate.
func (m *model) resizeHead(number, length, queries int) {
	layer := fmt.Sprintf("blk.%d.", number)
	fill := random(math.Sqrt(3.0 / headLength))
	m.replace(layer+"attn_q.weight", fill, headLength, queries)
	m.replace(layer+"attn_k.weight", fill, headLength, length)
	m.replace(layer+"attn_v.weight", fill, headLength, length)
	m.replace(layer+"attn_output.weight", random(3*math.Sqrt(3/float64(length))), length, headLength)
	m.replace(layer+"attn_q_norm.weight", constant(headNorm), length)
	m.replace(layer+"attn_k_norm.weight", constant(headNorm), length)
}

// replace gives a tensor other weights and lengths, if the model has it.
func (m *model) replace(name string, fill initializer, lengths ...int) {
	before := len(m.tensors)
	m.remove(name)
	if len(m.tensors) < before {
		m.add(name, f32, fill, lengths...)
	}
}
