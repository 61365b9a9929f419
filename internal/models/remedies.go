package models

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Ollama keeps a model loaded for five minutes. So a model that expires in more than recentUseExpiry was used in the last two.
const recentUseExpiry = 3 * time.Minute

// FreeMemory has the local engine unload the models that nobody has used lately. Unloading a model in use would only make its user wait
// until it is loaded into the same memory again.
func (m *Models) FreeMemory(ctx context.Context) error {
	loaded, err := m.loaded()
	if err != nil {
		return err
	}

	for _, model := range loaded {
		if time.Until(model.ExpiresAt) > recentUseExpiry {
			continue
		}
		if err := m.deps.Loader.Unload(ctx, model.Name); err != nil {
			return err
		}
	}
	return nil
}

// Reload has the local engine unload models and load them again, for as long as they would have stayed. The models are given by
// their canonical names. Without any, all loaded models are reloaded.
func (m *Models) Reload(ctx context.Context, models []string) error {
	loaded, err := m.loaded()
	if err != nil {
		return err
	}

	for _, model := range loaded {
		isSelected := len(models) == 0 || slices.Contains(models, cluster.CanonicalModel(model.Name))
		if !isSelected {
			continue
		}
		if err := m.deps.Loader.Reload(ctx, model); err != nil {
			return err
		}
	}
	return nil
}

// loaded returns the models that the local engine has loaded.
func (m *Models) loaded() ([]cluster.Loaded, error) {
	self := m.deps.View().SelfNode()
	if isOllama := self.Engine.Can().Stores; !isOllama {
		return nil, errors.New("only Ollama can unload models")
	}
	return self.Loaded, nil
}

// CheckNow moves the files of these models to the front of the verification queue.
func (m *Models) CheckNow(models []string) error {
	// The checker knows an Ollama's files by their digests, and a llama-server's by their names.
	var files []string
	for _, held := range m.deps.View().SelfNode().Models {
		if !slices.Contains(models, cluster.CanonicalModel(held.Name)) {
			continue
		}
		if known, ok := m.stock.Model(held.Digest); ok {
			for _, b := range known.Blobs {
				files = append(files, b.Digest)
			}
		}
	}

	for key, record := range m.owners.All() {
		if slices.Contains(models, key) && m.ownsFile(record) {
			files = append(files, record.File)
		}
	}

	if len(files) == 0 {
		return errors.New("this node cannot read the models' files")
	}
	m.checker.Hurry(files)
	return nil
}
