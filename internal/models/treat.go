package models

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// usedLately identifies a model that was used in the last two minutes: Ollama keeps a model loaded for five, so it expires later than this.
const usedLately = 3 * time.Minute

// FreeMemory has the local engine unload the models that nobody has used lately. Unloading a model in use would only make its user wait
// until it is loaded into the same memory again.
func (m *Models) FreeMemory(ctx context.Context) error {
	loaded, err := m.loaded()
	for _, l := range loaded {
		if err == nil && time.Until(l.ExpiresAt) <= usedLately {
			err = m.deps.Loader.Unload(ctx, l.Name)
		}
	}
	return err
}

// Reload has the local engine unload models and load them again, for as long as they would have stayed. The models are given by
// cluster.CanonicalModel; none: all that are loaded.
func (m *Models) Reload(ctx context.Context, models []string) error {
	loaded, err := m.loaded()
	for _, l := range loaded {
		if err != nil || (len(models) > 0 && !slices.Contains(models, cluster.CanonicalModel(l.Name))) {
			continue
		}
		err = m.deps.Loader.Reload(ctx, l)
	}
	return err
}

// loaded returns the models that the local engine has loaded.
func (m *Models) loaded() ([]cluster.Loaded, error) {
	self := m.deps.View().SelfNode()
	if !self.Engine.Can().Stores {
		return nil, errors.New("only Ollama can unload models")
	}
	return self.Loaded, nil
}

// TryLoad has the local engine, an Ollama, load a model for a minute, to see whether it can.
func (m *Models) TryLoad(ctx context.Context, model string) error {
	return m.deps.Loader.Load(ctx, model, time.Minute)
}

// CheckNow moves the files of these models to the front of the verification queue.
func (m *Models) CheckNow(models []string) error {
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
	for key, c := range m.owners.All() {
		if slices.Contains(models, key) && m.isOurs(c) {
			files = append(files, c.File)
		}
	}
	if len(files) == 0 {
		return errors.New("this node cannot read the models' files")
	}
	m.checker.Hurry(files)
	return nil
}
