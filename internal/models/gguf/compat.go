package gguf

import (
	"io"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Ollama patches its llama-server to read some files that it has published (llama/compat in the source of Ollama 0.40.4). These tables have
// the files that plain llama.cpp refuses. They leave out the files that it loads with other defaults.

// ownArchitectures are names that llama.cpp does not know.
var ownArchitectures = []string{"deepseekocr", "glm4moelite", "glmocr", "gptoss", "nemotron_h_omni", "olmo3", "qwen25vl"}

// sharedArchitectures are names that llama.cpp knows. Only the keys and tensors show whose file it is.
var sharedArchitectures = []string{
	"gemma3", "gemma3n", "gemma4", "laguna", "lfm2", "llama4", "mistral3", "nemotron_h_moe",
	"qwen35", "qwen35moe", "qwen3next", "qwen3vl", "qwen3vlmoe",
}

// neededKeys are keys that llama.cpp demands, and that Ollama's files lack.
var neededKeys = map[string]string{
	"gemma3":     "attention.layer_norm_rms_epsilon",
	"qwen3vl":    "rope.dimension_sections",
	"qwen3vlmoe": "rope.dimension_sections",
}

// llama.cpp refuses a file with a tensor that it does not expect. The prefixes are of parts that it wants in another file, such as vision.
var (
	ownPrefixes = []string{"v.", "a.", "mm.", "mtp.", "model.vision_tower.", "dense.0."}
	ownSuffixes = []string{".ssm_dt", ".attn_g.weight", ".ffn_latent_in.weight"}
)

// OllamaOnly returns the value of cluster.Footprint.OllamaOnly for a model; "" if its file cannot be read. Open returns the bytes of a blob
// from its beginning. For most models, the first few kilobytes are enough.
func OllamaOnly(m manifest.Manifest, open func(manifest.Blob) (io.ReadCloser, error)) string {
	for _, b := range m.Blobs {
		switch strings.TrimPrefix(b.MediaType, "application/vnd.ollama.image.") {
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
	r, count, err := beginHeader(file)
	if err != nil {
		return ""
	}
	h := &metadata{values: map[string][]int64{}}
	nameDecides := func() bool { return h.architecture != "" && !slices.Contains(sharedArchitectures, h.architecture) }
	if h.readValues(r, nameDecides) != nil {
		return ""
	}
	if slices.Contains(ownArchitectures, h.architecture) {
		return h.architecture
	}
	if !slices.Contains(sharedArchitectures, h.architecture) {
		return ""
	}
	if key, needed := neededKeys[h.architecture]; needed && h.values[h.architecture+"."+key] == nil {
		return h.architecture
	}
	if hasOwnTensors(r, count, h.architecture) {
		return h.architecture
	}
	return ""
}

// hasOwnTensors reads the list of tensors, and reports whether only Ollama accepts it.
func hasOwnTensors(r *headerReader, count uint64, architecture string) (own bool) {
	var tokens, layerTokens int64
	var outputNorm, embeddingNorm bool
	err := eachTensor(r, count, func(name string, rows, _ int64) {
		own = own || slices.ContainsFunc(ownPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		own = own || slices.ContainsFunc(ownSuffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
		switch name {
		case "token_embd.weight":
			tokens = rows
		case "per_layer_token_embd.weight":
			layerTokens = rows
		case "output_norm.weight":
			outputNorm = true
		case "token_embd_norm.weight":
			embeddingNorm = true
		}
	})
	switch {
	case own || err != nil:
		return own
	case architecture == "gemma3n":
		return tokens > 0 && layerTokens > 0 && tokens != layerTokens
	}
	return architecture == "lfm2" && outputNorm && !embeddingNorm
}
