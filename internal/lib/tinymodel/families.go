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

	Qwen35      Family = "qwen35"       // like Hybrid, with the gated delta networks of Qwen3.5
	Gemma4      Family = "gemma4"       // like Sliding, and can run with a draft model
	Gemma4Draft Family = "gemma4-draft" // the draft model for the Gemma4 with the same Width; it reads that model's KV cache
)

const (
	slidingWindow     = 128 // tokens
	convolutionLength = 3   // tokens in the state of a recurrent layer
	stateLength       = 32  // of a head of Qwen3.5's recurrent layers
	headNorm          = 2   // see addHeadNorms
)

// convertTo changes the architecture of the model "noise", a llama with random weights, to that of a family. Some layers keep their full
// attention, and the others get the family's kind.
func (m *model) convertTo(family Family, layers, width int) error {
	if family == Dense {
		return nil
	}
	if m.kv["general.name"] != "noise" || layers < 2 {
		return fmt.Errorf("family %q: want the model noise with at least 2 layers", family)
	}

	switch family {
	case Sliding:
		m.convertToGemma(layers, width)
	case Hybrid:
		m.convertToLFM(layers, width)
	case Qwen35:
		m.convertToQwen35(layers, width, stateLength)
	case Gemma4:
		m.convertToGemma4(layers, width)
	case Gemma4Draft:
		m.convertToGemma4Draft(layers, width)
	default:
		return fmt.Errorf("family %q: want sliding, hybrid, qwen35, gemma4 or gemma4-draft", family)
	}
	return nil
}

// convertToGemma turns the model into a Gemma 3, whose even layers have a sliding window.
func (m *model) convertToGemma(layers, width int) {
	m.kv["general.architecture"] = "gemma3"
	m.kv["attention.sliding_window"] = uint32(slidingWindow)
	m.kv["attention.sliding_window_pattern"] = uint32(2)

	// Gemma multiplies the embeddings by the square root of the width, so they must be smaller by that factor.
	bound := math.Sqrt(3 / float64(width))
	tokens := int(m.kv["vocab_size"].(uint32))
	m.remove("token_embd.")
	m.add("token_embd.weight", f32, random(bound), width, tokens)

	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		m.addHeadNorms(layer)
		m.add(layer+"post_attention_norm.weight", f32, constant(0.5), width)
		m.add(layer+"post_ffw_norm.weight", f32, constant(0.5), width)
	}
}

// convertToGemma4 turns the model into a Gemma 4, whose even layers have a sliding window.
func (m *model) convertToGemma4(layers, width int) {
	m.convertToGemma(layers, width)
	m.kv["general.architecture"] = "gemma4"
	m.kv["embedding_length_per_layer_input"] = uint32(0)
	m.kv["attention.key_length_swa"] = uint32(headLength)
	m.kv["attention.value_length_swa"] = uint32(headLength)
	m.kv["rope.dimension_count_swa"] = uint32(headLength)
	m.add("rope_freqs.weight", f32, constant(1), headLength/2)

	slides := make([]bool, layers)
	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		slides[i] = i%2 == 0
		m.add(layer+"layer_output_scale.weight", f32, constant(1), 1)

		// Gemma 4 does not divide the attention scores by the square root of the head length, so the queries' norm does that.
		m.remove(layer + "attn_q_norm.")
		m.add(layer+"attn_q_norm.weight", f32, constant(headNorm/float32(math.Sqrt(headLength))), headLength)
	}
	m.kv["attention.sliding_window_pattern"] = slides
}

// convertToGemma4Draft replaces the model with Gemma 4's draft model for multi-token prediction. That is narrower than the model which it
// drafts for, has the same heads, and has no keys and values of its own.
func (m *model) convertToGemma4Draft(layers, width int) {
	const draftWidth = 32
	fill := random(math.Sqrt(3.0 / draftWidth))
	s := shape{layers: layers, width: draftWidth, heads: width / headLength, headLength: headLength, feedForward: 2 * draftWidth}
	*m = llama("noise", s, bytesOnly(), f32, fill)

	m.convertToGemma4(layers, draftWidth)
	m.kv["general.architecture"] = "gemma4-assistant"
	m.kv["embedding_length_out"] = uint32(width)
	m.kv["nextn_predict_layers"] = uint32(layers)
	m.kv["attention.shared_kv_layers"] = uint32(layers)

	m.remove("output.")
	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		m.remove(layer+"attn_k.", layer+"attn_k_norm.", layer+"attn_v.")
	}

	m.add("nextn.pre_projection.weight", f32, fill, 2*width, draftWidth)
	m.add("nextn.post_projection.weight", f32, fill, draftWidth, width)
}

// convertToLFM turns the model into an LFM2, whose even layers have a short convolution instead of attention.
func (m *model) convertToLFM(layers, width int) {
	m.kv["general.architecture"] = "lfm2"
	m.kv["shortconv.l_cache"] = uint32(convolutionLength)

	m.remove("output_norm.")
	m.add("token_embd_norm.weight", f32, constant(1), width)

	// A layer whose number of heads stays 0 is recurrent.
	heads := make([]int32, layers)
	bound := math.Sqrt(3 / float64(width))
	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		if i%2 == 1 {
			heads[i] = int32(width / headLength)
			m.addHeadNorms(layer)
			continue
		}

		m.remove(layer+"attn_q.", layer+"attn_k.", layer+"attn_v.", layer+"attn_output.")
		m.add(layer+"shortconv.conv.weight", f32, random(1), convolutionLength, width)
		m.add(layer+"shortconv.in_proj.weight", f32, random(bound), width, 3*width)
		m.add(layer+"shortconv.out_proj.weight", f32, random(bound), width, width)
	}
	m.kv["attention.head_count_kv"] = heads
}

// convertToQwen35 turns the model into a Qwen3.5. Every fourth layer keeps its attention, or the last of fewer, and the others become gated
// delta networks.
func (m *model) convertToQwen35(layers, width, stateLength int) {
	const (
		kernel = 4
		decay  = -0.002 // so slow that a wrong state changes the response
	)
	interval := min(layers, 4)
	valueHeads := 2 * width / headLength
	inner := valueHeads * stateLength
	channels := inner + 2*stateLength

	m.kv["general.architecture"] = "qwen35"
	m.kv["full_attention_interval"] = uint32(interval)
	m.kv["rope.dimension_sections"] = []int32{11, 11, 10, 0}
	m.kv["ssm.conv_kernel"] = uint32(kernel)
	m.kv["ssm.state_size"] = uint32(stateLength)
	m.kv["ssm.group_count"] = uint32(1)
	m.kv["ssm.time_step_rank"] = uint32(valueHeads)
	m.kv["ssm.inner_size"] = uint32(inner)

	bound := math.Sqrt(3 / float64(width))
	fill := random(bound)
	for i := range layers {
		layer := fmt.Sprintf("blk.%d.", i)
		m.remove(layer+"ffn_norm.", layer+"attn_q.", layer+"attn_output.")
		m.add(layer+"post_attention_norm.weight", f32, constant(1), width)
		if (i+1)%interval == 0 {
			// Each head's query is followed by its gate. That halves the attention's output, so larger weights make up for it.
			m.add(layer+"attn_q.weight", f32, fill, width, 2*width)
			m.add(layer+"attn_output.weight", f32, random(3*bound), width, width)
			m.addHeadNorms(layer)
			continue
		}

		m.remove(layer+"attn_k.", layer+"attn_v.")
		m.add(layer+"attn_qkv.weight", f32, fill, width, channels)
		m.add(layer+"attn_gate.weight", f32, fill, width, inner)
		m.add(layer+"ssm_conv1d.weight", f32, random(1), kernel, channels)
		m.add(layer+"ssm_dt.bias", f32, constant(0), valueHeads)
		m.add(layer+"ssm_a", f32, constant(decay), valueHeads)
		m.add(layer+"ssm_alpha.weight", f32, fill, width, valueHeads)
		m.add(layer+"ssm_beta.weight", f32, fill, width, valueHeads)
		m.add(layer+"ssm_norm.weight", f32, constant(1), stateLength)
		m.add(layer+"ssm_out.weight", f32, fill, inner, width)
	}
}

// addHeadNorms adds the norms of queries and keys. Normalizing cancels the larger weights with which the model "noise" strengthens its
// attention, so the norms apply a factor of their own.
func (m *model) addHeadNorms(layer string) {
	m.add(layer+"attn_q_norm.weight", f32, constant(headNorm), headLength)
	m.add(layer+"attn_k_norm.weight", f32, constant(headNorm), headLength)
}

// remove removes the tensors whose names have one of the prefixes.
func (m *model) remove(prefixes ...string) {
	for _, prefix := range prefixes {
		m.tensors = slices.DeleteFunc(m.tensors, func(t tensor) bool { return strings.HasPrefix(t.name, prefix) })
	}
}

// constant fills a tensor with one value.
func constant(value float32) initializer {
	return func(string, int) weightFunc { return func(int, int) float32 { return value } }
}

// random fills a tensor with numbers between -bound and bound. The tensor's name is the seed.
func random(bound float64) initializer {
	return func(tensor string, _ int) weightFunc {
		draw := uniform(tensor, float32(bound))
		return func(int, int) float32 { return draw() }
	}
}
