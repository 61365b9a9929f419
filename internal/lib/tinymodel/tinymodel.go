// Package tinymodel writes small GGUF models for the demo and the tests. It calculates the weights, without training or
// downloads. The same Spec gives the same bytes on every machine.
//
// Start reading in llama.go, which defines the tensors of a llama model. noise.go and sentence.go fill them,
// and families.go changes the architecture.
package tinymodel

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
)

// Spec describes a model. Only Name is required.
type Spec struct {
	Name    string // sentence recites one story, noise writes nonsense without an end, and embed makes embeddings
	Layers  int    // default 4; 1 for sentence
	Width   int    // embedding length of noise and embed, a multiple of 64; default 256
	Context int    // for which it claims to be trained, in tokens; default 4096
	Type    string // of the weights: f32 (the default) or f16
	Family  Family // of noise; default Dense

	FeedForward int // the feed-forward length of noise and embed; default twice the Width

	Tokenizer Tokenizer // of noise and embed; by default each byte is a token
}

// Names returns the names of all models. The one with human-readable output comes first.
func Names() []string { return []string{"sentence", "noise", "embed"} }

// Write writes a model into a file.
func Write(path string, s Spec) error {
	m, err := newModel(s)
	if err == nil {
		err = m.into(s.Family, cmp.Or(s.Layers, 4), cmp.Or(s.Width, 256))
	}
	if err != nil {
		return err
	}
	m.kv["context_length"] = uint32(cmp.Or(s.Context, contextLength))
	if err := write(path, m); err != nil {
		return fmt.Errorf("write model %s: %w", s.Name, err)
	}
	return nil
}

// newModel returns the named model. Zero layers means the model's default.
func newModel(s Spec) (model, error) {
	name, layers, kind := s.Name, s.Layers, cmp.Or(s.Type, "f32")
	width := cmp.Or(s.Width, 256)
	feedForward := cmp.Or(s.FeedForward, 2*width)
	weights, ok := map[string]numberType{"f32": f32, "f16": f16}[kind]
	if !ok {
		return model{}, fmt.Errorf("type %q: want f32 or f16", kind)
	}
	if width <= 0 || width%headLength != 0 {
		return model{}, fmt.Errorf("width %d: want a multiple of %d", width, headLength)
	}
	if layers < 0 {
		return model{}, fmt.Errorf("layers %d: want at least 1", layers)
	}
	if layers == 0 {
		layers = 4
		if name == "sentence" {
			layers = 1
		}
	}
	switch name {
	case "noise":
		return noise(name, layers, width, feedForward, weights, s.Tokenizer.vocabulary()), nil
	case "embed":
		m := noise(name, layers, width, feedForward, weights, s.Tokenizer.vocabulary())
		m.kv["pooling_type"] = uint32(1) // the mean; with it, Ollama takes the model for an embedding model
		return m, nil
	case "sentence":
		return sentence(newBigrams(text), layers, weights), nil
	default:
		return model{}, fmt.Errorf("model %q: want sentence, noise or embed", name)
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
			os.Remove(f.Name())
		}
	}()
	if err := m.writeTo(f); err != nil {
		return err
	}
	if err := f.Chmod(0o644); err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
