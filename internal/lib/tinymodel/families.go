package tinymodel

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Family is the way in which a model remembers its prompt. It decides how far an engine can go back in a KV cache.
type Family string

// The families.
const (
	Dense   Family = ""        // each layer attends to all tokens, as in Llama
	Sliding Family = "sliding" // some layers attend only to the last tokens, as in Gemma and gpt-oss
	Hybrid  Family = "hybrid"  // some layers have a recurrent state, as in Qwen 3.5 and LFM2
)

const (
	slidingWindow = 128 // tokens
	convolved     = 3   // tokens in the state of a recurrent layer
)

// into turns a noise model into one of a family. Its odd layers keep their full attention.
func (m *model) into(family Family, layers, width int) error {
	if family != Dense && (m.kv["general.name"] != "noise" || layers < 2) {
		return fmt.Errorf("family %q: want the model noise with at least 2 layers", family)
	}
	switch family {
	case Dense:
	case Sliding:
		m.intoGemma(layers, width)
	case Hybrid:
		m.intoLFM(layers, width)
	default:
		return fmt.Errorf("family %q: want sliding or hybrid", family)
	}
	return nil
}

func (m *model) intoGemma(layers, width int) {
	m.kv["general.architecture"] = "gemma3"
	m.kv["attention.sliding_window"], m.kv["attention.sliding_window_pattern"] = uint32(slidingWindow), uint32(2)
	m.remove("token_embd.")
	m.add("token_embd.weight", f32, random(math.Sqrt(3/float64(width))), width, endOfText+1) // Gemma multiplies it by the root of the width
	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		m.addHeadNorms(layer)
		m.add(layer+"post_attention_norm.weight", f32, constant(0.5), width)
		m.add(layer+"post_ffw_norm.weight", f32, constant(0.5), width)
	}
}

func (m *model) intoLFM(layers, width int) {
	heads, bound := make([]int32, layers), math.Sqrt(3/float64(width))
	m.kv["general.architecture"], m.kv["attention.head_count_kv"], m.kv["shortconv.l_cache"] = "lfm2", heads, uint32(convolved)
	m.remove("output_norm.")
	m.add("token_embd_norm.weight", f32, constant(1), width)
	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		if i%2 == 1 {
			heads[i] = int32(width / headLength)
			m.addHeadNorms(layer)
			continue
		}
		m.remove(layer+"attn_q.", layer+"attn_k.", layer+"attn_v.", layer+"attn_output.")
		m.add(layer+"shortconv.conv.weight", f32, random(1), convolved, width)
		m.add(layer+"shortconv.in_proj.weight", f32, random(bound), width, 3*width)
		m.add(layer+"shortconv.out_proj.weight", f32, random(bound), width, width)
	}
}

// addHeadNorms adds the norms of queries and keys. They undo the factors of noise, so they have their own.
func (m *model) addHeadNorms(layer string) {
	m.add(layer+"attn_q_norm.weight", f32, constant(2), headLength)
	m.add(layer+"attn_k_norm.weight", f32, constant(2), headLength)
}

// remove removes the tensors whose names have one of the prefixes.
func (m *model) remove(prefixes ...string) {
	for _, prefix := range prefixes {
		m.tensors = slices.DeleteFunc(m.tensors, func(t tensor) bool { return strings.HasPrefix(t.name, prefix) })
	}
}

func constant(value float32) filler {
	return func(string, int) fill { return func(int, int) float32 { return value } }
}

func random(bound float64) filler {
	return func(tensor string, _ int) fill {
		draw := uniform(tensor, float32(bound))
		return func(int, int) float32 { return draw() }
	}
}
