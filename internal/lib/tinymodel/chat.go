package tinymodel

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

const (
	chatContext = 131072
	chatWindow  = 512 // tokens, as in the small sizes of Gemma 4
)

// ChatSpec describes a model with random weights whose tokenizer fits one of Ollama's renderers.
//
// A prompt of EnglishWords or ChineseWords has about as many bytes for each token as with a trained model. A response consists of capital
// letters and never ends by itself. Each letter is a token, so a response that returns in the next prompt matches the KV cache.
type ChatSpec struct {
	Family Family // Qwen35 for the renderer and parser "qwen3.5", Gemma4 for "gemma4", Hybrid for "lfm2", or Dense for "qwen3-coder"
	Layers int    // at least 2; default 4
	Width  int    // embedding length, a multiple of 64; default 64
	Scaled bool   // its KV cache has a real model's proportions, as in ScaledCacheRAM; it needs 2 layers and the default width
}

var qwenMarkup = []string{
	"<|im_start|>", "<|im_end|>", "<think>", "</think>", "<tool_call>", "</tool_call>", "<tool_response>", "</tool_response>",
}

// markup has the special tokens of each family's chat format.
var markup = map[Family][]string{
	Dense:  qwenMarkup,
	Qwen35: qwenMarkup,
	Hybrid: append([]string{"<|startoftext|>"}, qwenMarkup...),
	Gemma4: {
		"<bos>", "<|turn>", "<turn|>", "<|think|>", "<|channel>", "<channel|>", `<|"|>`,
		"<|tool>", "<tool|>", "<|tool_call>", "<tool_call|>", "<|tool_response>", "<tool_response|>",
	},
}

// WriteChat writes a model for one of Ollama's renderers into a file.
func WriteChat(path string, s ChatSpec) error {
	special := markup[s.Family]
	if special == nil {
		return fmt.Errorf("family %q: want qwen35, gemma4, hybrid or none", s.Family)
	}

	layers := cmp.Or(s.Layers, defaultLayers)
	width := cmp.Or(s.Width, headLength)
	tokenizer := chatTokenizer()
	tokenizer.Tokens = append(tokenizer.Tokens, special...)
	m, err := newModel(Spec{Name: "noise", Layers: layers, Width: width, Tokenizer: tokenizer})
	if err != nil {
		return err
	}
	if s.Scaled && s.Family == Qwen35 {
		m.convertToQwen35(layers, width, scaledState)
	} else if err := m.convertTo(s.Family, layers, width); err != nil {
		return err
	}

	types := m.kv["tokenizer.ggml.token_type"].([]int32)
	firstSpecial := len(types) - len(special)
	copy(types[firstSpecial:], slices.Repeat([]int32{tokenControl}, len(special)))
	m.kv["context_length"] = uint32(chatContext)
	m.remove("output.")
	m.add("output.weight", f32, scoreCapitals, width, len(types))

	// These renderers begin with a special token. Ollama removes that again, because llama.cpp adds one too.
	if s.Family == Gemma4 || s.Family == Hybrid {
		m.kv["tokenizer.ggml.bos_token_id"] = uint32(firstSpecial)
		m.kv["tokenizer.ggml.add_bos_token"] = true
	}
	if s.Family == Gemma4 {
		m.kv["attention.sliding_window"] = uint32(chatWindow)
	}

	if s.Scaled {
		m.scale(s.Family)
	}

	if err := write(path, m); err != nil {
		return fmt.Errorf("write model %s: %w", s.Family, err)
	}
	return nil
}

// scoreCapitals fills an output matrix in which only the capital letters get a score other than 0.
func scoreCapitals(tensor string, inputs int) weightFunc {
	const deviation = 1.5
	draw := uniform(tensor, float32(deviation*math.Sqrt(3/float64(inputs))))
	return func(row, _ int) float32 {
		if row < 'A' || row > 'Z' {
			return 0
		}
		return draw()
	}
}
