// Package tinymodel writes small GGUF models for the demo and the tests. It calculates the weights, without training or
// downloads. The same Spec gives the same bytes on every machine.
//
// Start reading in llama.go, which defines the tensors of a llama model. noise.go and sentence.go fill them,
// and families.go changes the architecture. chat.go has the models for Ollama's renderers. reranker.go describes the rerankers, which
// bert.go and qwen3.go build.
package tinymodel

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

const (
	defaultLayers = 4
	defaultWidth  = 256

	// meanPooling is GGUF's number for an embedding that is the mean over all tokens.
	meanPooling = 1
)

// Spec describes a model. Only Name is required.
type Spec struct {
	Name    string // "sentence" recites one story, "noise" generates nonsense without an end, and "embed" makes embeddings
	Layers  int    // default 4; 1 for sentence
	Width   int    // embedding length of noise and embed, a multiple of 64; default 256
	Context int    // context length that the model claims to be trained for, in tokens; default 4096
	Type    string // number type of the weights: f32 (the default) or f16
	Family  Family // architecture of noise; default Dense

	FeedForward int // the feed-forward length of noise and embed; default twice the Width

	Tokenizer Tokenizer // used by noise and embed; by default each byte is a token
}

// Names returns the names of all models. The one with human-readable output comes first.
func Names() []string { return []string{"sentence", "noise", "embed"} }

// Write writes a model into a file.
func Write(path string, s Spec) error {
	m, err := newModel(s)
	if err != nil {
		return err
	}

	if err := m.convertTo(s.Family, cmp.Or(s.Layers, defaultLayers), cmp.Or(s.Width, defaultWidth)); err != nil {
		return err
	}
	m.kv["context_length"] = uint32(cmp.Or(s.Context, contextLength))

	if err := write(path, m); err != nil {
		return fmt.Errorf("write model %s: %w", s.Name, err)
	}
	return nil
}

// newModel checks a Spec, applies its defaults, and returns the model with the llama architecture.
func newModel(s Spec) (model, error) {
	weights, err := parseNumberType(s.Type)
	if err != nil {
		return model{}, err
	}

	width := cmp.Or(s.Width, defaultWidth)
	if width <= 0 || width%headLength != 0 {
		return model{}, fmt.Errorf("width %d: want a multiple of %d", width, headLength)
	}
	feedForward := cmp.Or(s.FeedForward, 2*width)

	layers := s.Layers
	if layers < 0 {
		return model{}, fmt.Errorf("layers %d: want at least 1", layers)
	}
	if layers == 0 {
		layers = defaultLayers
		if s.Name == "sentence" {
			layers = 1
		}
	}

	switch s.Name {
	case "noise":
		return noise(s.Name, layers, width, feedForward, weights, s.Tokenizer.vocabulary()), nil
	case "embed":
		m := noise(s.Name, layers, width, feedForward, weights, s.Tokenizer.vocabulary())
		// Ollama recognizes an embedding model by its pooling type.
		m.kv["pooling_type"] = uint32(meanPooling)
		return m, nil
	case "sentence":
		return sentence(newBigrams(text), layers, weights), nil
	default:
		return model{}, fmt.Errorf("model %q: want sentence, noise or embed", s.Name)
	}
}

// write writes a model to a temporary file and then renames the file to path, so that path never has an incomplete model.
func write(path string, m model) (err error) {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			f.Close()
			sharedfile.Remove(f.Name())
		}
	}()

	if err := m.file().Write(f); err != nil {
		return err
	}
	if err := f.Chmod(0o644); err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	return sharedfile.Rename(f.Name(), path)
}
