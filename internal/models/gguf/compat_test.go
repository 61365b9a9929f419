package gguf

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// fileOf returns the header of a file with some keys and tensors. A tensor has more rows than the one before it.
func fileOf(architecture, keys, tensors string) []byte {
	h := newHeader().key("general.architecture", architecture)
	for key := range strings.FieldsSeq(keys) {
		h.key(architecture+"."+key, uint32(1))
	}
	for name := range strings.FieldsSeq(tensors) {
		h.tensors++
		h.put(name, uint32(2), uint64(8), h.tensors, uint32(0), uint64(0))
	}
	return append(new(header).put([]byte("GGUF"), h.version, h.tensors, h.keys).body, h.body...)
}

func ollamaOnly(kind string, file io.Reader) string {
	m := manifest.Manifest{Blobs: []manifest.Blob{{MediaType: "application/vnd.ollama.image." + kind}}}
	return OllamaOnly(m, func(manifest.Blob) (io.ReadCloser, error) { return io.NopCloser(file), nil })
}

func TestOnlyFilesThatNeedOllamasPatchesAreKeptFromLlamaCpp(t *testing.T) {
	const epsilon = "attention.layer_norm_rms_epsilon"
	for _, tc := range []struct {
		architecture, keys, tensors string
		only                        bool
	}{
		{"gptoss", "", "", true},
		{"gpt-oss", "", "", false},
		{"glm4moelite", "", "", true},
		{"llama", "", "output_norm.weight", false},
		{"of-next-year", "", "v.blk.0.ln1.weight", false},
		{"gemma3", epsilon, "token_embd.weight v.blk.0.ln1.weight", true},
		{"gemma3", "", "token_embd.weight", true},
		{"gemma3", epsilon, "token_embd.weight output_norm.weight", false},
		{"gemma3n", "", "token_embd.weight per_layer_token_embd.weight", true},
		{"gemma4", "", "token_embd.weight per_layer_token_embd.weight", false},
		{"llama4", "", "mm.linear_1.weight", true},
		{"mistral3", "", "blk.0.attn_v.weight", false},
		{"qwen3next", "", "blk.0.ssm_dt", true},
		{"qwen3next", "", "blk.0.ssm_dt.bias", false},
		{"qwen3vlmoe", "", "", true},
		{"qwen3vlmoe", "rope.dimension_sections", "", false},
		{"nemotron_h_moe", "", "blk.1.ffn_latent_in.weight", true},
		{"lfm2", "", "output_norm.weight", true},
		{"lfm2", "", "token_embd_norm.weight", false},
	} {
		got := ollamaOnly("model", bytes.NewReader(fileOf(tc.architecture, tc.keys, tc.tensors)))
		if tc.only && got != tc.architecture || !tc.only && got != "" {
			t.Errorf("%+v: %q", tc, got)
		}
	}
	if got := ollamaOnly("tensor", nil); got != "safetensors" {
		t.Errorf("a model in safetensors: %q", got)
	}
}

func TestAHeaderThatBreaksOffSaysOnlyWhatItsBeginningShows(t *testing.T) {
	for architecture, want := range map[string]string{"gptoss": "gptoss", "gemma3": ""} {
		file := fileOf(architecture, "block_count context_length", "")
		broken := io.MultiReader(bytes.NewReader(file[:len(file)-10]), iotest.ErrReader(errors.New("the registry is silent")))
		if got := ollamaOnly("model", broken); got != want {
			t.Errorf("%s: %q", architecture, got)
		}
	}
}
