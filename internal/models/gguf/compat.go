package gguf

import (
	"io"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/gguffile"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Ollama patches its llama-server to read some files that it has published (llama/compat in the source of Ollama 0.40.4). These tables have
// the files that plain llama.cpp refuses. They leave out the files that it loads with other defaults.

// ollamaArchitectures are names that llama.cpp does not know.
var ollamaArchitectures = []string{"deepseekocr", "glm4moelite", "glmocr", "gptoss", "nemotron_h_omni", "olmo3", "qwen25vl"}

// sharedArchitectures are names that llama.cpp knows too. Only a file's keys and tensors show whether it needs Ollama's patches.
var sharedArchitectures = []string{
	"gemma3", "gemma3n", "gemma4", "laguna", "lfm2", "llama4", "mistral3", "nemotron_h_moe",
	"qwen35", "qwen35moe", "qwen3next", "qwen3vl", "qwen3vlmoe",
}

// neededKeys has, by architecture, a key that llama.cpp demands and that Ollama's files lack.
var neededKeys = map[string]string{
	"gemma3":     "attention.layer_norm_rms_epsilon",
	"qwen3vl":    "rope.dimension_sections",
	"qwen3vlmoe": "rope.dimension_sections",
}

// These mark the names of tensors that llama.cpp does not expect, so that it refuses the file. The prefixes belong to parts of a model
// that llama.cpp wants in another file, such as vision.
var (
	ollamaPrefixes = []string{"v.", "a.", "mm.", "mtp.", "model.vision_tower.", "dense.0."}
	ollamaSuffixes = []string{".ssm_dt", ".attn_g.weight", ".ffn_latent_in.weight"}
)

// OllamaOnly returns why only Ollama can read a model: its architecture, or "safetensors". It returns "" if llama.cpp can read the model
// too, or if its file cannot be read. Open returns the bytes of a blob from its beginning. For most models, a few kilobytes are enough.
func OllamaOnly(m manifest.Manifest, open func(manifest.Blob) (io.ReadCloser, error)) string {
	for _, b := range m.Blobs {
		switch blobKind(b) {
		case "tensor":
			return "safetensors"
		case "model":
			file, err := open(b)
			if err != nil {
				return ""
			}
			defer file.Close()
			return patchedArchitecture(file)
		}
	}
	return ""
}

// patchedArchitecture returns the architecture of a file that needs Ollama's patches, or "".
func patchedArchitecture(file io.Reader) string {
	r := gguffile.NewReader(file, headerLimits)

	// Stop reading as soon as the architecture alone decides the question.
	h := &metadata{values: map[string][]int64{}}
	nameDecides := func() bool { return h.architecture != "" && !slices.Contains(sharedArchitectures, h.architecture) }
	if h.readValues(r, nameDecides) != nil {
		return ""
	}

	if slices.Contains(ollamaArchitectures, h.architecture) {
		return h.architecture
	}
	if !slices.Contains(sharedArchitectures, h.architecture) {
		return ""
	}

	if key, needed := neededKeys[h.architecture]; needed && h.values[h.architecture+"."+key] == nil {
		return h.architecture
	}
	if hasOllamaTensors(r, h.architecture) {
		return h.architecture
	}
	return ""
}

// hasOllamaTensors reads the list of tensors, and reports whether only Ollama accepts it.
func hasOllamaTensors(r *gguffile.Reader, architecture string) bool {
	var tokens, layerTokens int64
	var hasOllamaName, outputNorm, embeddingNorm bool
	for t := range r.Tensors {
		hasOllamaName = hasOllamaName || isOllamaTensor(t.Name)
		switch t.Name {
		case "token_embd.weight":
			tokens = rowsOf(t)
		case "per_layer_token_embd.weight":
			layerTokens = rowsOf(t)
		case "output_norm.weight":
			outputNorm = true
		case "token_embd_norm.weight":
			embeddingNorm = true
		}
	}
	if hasOllamaName {
		return true
	}
	if r.Err() != nil {
		return false
	}

	// For two architectures, Ollama's files differ only in the sizes or the combination of ordinary tensors.
	switch architecture {
	case "gemma3n":
		return tokens > 0 && layerTokens > 0 && tokens != layerTokens
	case "lfm2":
		return outputNorm && !embeddingNorm
	}
	return false
}

// isOllamaTensor reports whether only Ollama expects a tensor of this name.
func isOllamaTensor(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	hasSuffix := func(suffix string) bool { return strings.HasSuffix(name, suffix) }
	return slices.ContainsFunc(ollamaPrefixes, hasPrefix) || slices.ContainsFunc(ollamaSuffixes, hasSuffix)
}
