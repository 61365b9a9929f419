package cluster

import "testing"

func TestOllamasRefusalsOfALongPromptAreRecognized(t *testing.T) {
	tests := []struct {
		name, message  string
		prompt, window int
	}{
		{"llama.cpp", "request (5000 tokens) exceeds the available context size (4096 tokens), try increasing it", 5000, 4096},
		{"/v1/messages", "prompt is too long: 5000 tokens > 4096 maximum", 5000, 4096},
		{"MLX", "input length (5000 tokens) exceeds the model's maximum context length (4096 tokens)", 5000, 4096},
		{"truncation turned off", "the prompt is longer than the context length currently available to the model", 0, 0},
		{"reserved tokens", "prompt uses 4000 of 4096 tokens, need 512 tokens for generation", 0, 0},
		{"an image", "Inkling2 image 4000 × 3000 exceeds the remaining context", 0, 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			if !SaysTooLong(test.message) {
				t.Errorf("SaysTooLong(%q) = false, want true", test.message)
			}
			if prompt, window := LengthsIn(test.message); prompt != test.prompt || window != test.window {
				t.Errorf("LengthsIn = %d, %d, want %d, %d", prompt, window, test.prompt, test.window)
			}
		})
	}
}
