package install

import (
	"context"
	"errors"
)

// Prune has the engine delete the blobs of a manifest, except those that one of its models uses. The engine must have all of them.
//
// Ollama has no route that deletes a blob. So it pulls the manifest under a temporary name, which transfers no blob, and deletes that name.
// It then decides by itself which blobs are unused, so no listed model can lose a file. A running pull or create can.
func (i *Installer) Prune(ctx context.Context, model string) error {
	return i.deps.Reach(ctx, func(host string) error {
		temporary := i.incomingName(host, model)
		if err := i.lock(ctx); err != nil {
			return err
		}
		defer i.unlock()

		// The engine may have given the name even if the pull has failed.
		err := i.pull(ctx, temporary, ignoreProgress)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		return errors.Join(err, i.deleteName(ctx, temporary))
	})
}
