package install

import (
	"context"
	"errors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Keep gives a model a second name, so that it survives when another model takes its first one.
func (i *Installer) Keep(ctx context.Context, name, as manifest.Name) error {
	if err := i.lock(ctx); err != nil {
		return err
	}
	defer i.unlock()
	return i.copy(ctx, name, as)
}

// UndoKeep deletes the second name if both still belong to the same model, and the last PullOwn of the first has surely ended.
func (i *Installer) UndoKeep(ctx context.Context, name, as manifest.Name) error {
	if _, mayGoOn := i.unendedPulls.LoadAndDelete(cluster.CanonicalModel(name.String())); mayGoOn {
		return errors.New("the engine may still finish its pull")
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if err := i.lock(ctx); err != nil {
		return err
	}
	defer i.unlock()

	first, err := i.modelNamed(ctx, name)
	if err != nil {
		return err
	}
	second, err := i.modelNamed(ctx, as)
	if err != nil || first.Digest != second.Digest {
		return err
	}
	return i.deleteName(ctx, as)
}
