package engine

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// HeldFile stores an engine's last known model list, so that a restarted node can list the models before the engine responds.
// It is in the engine's Deps.DataDir.
const HeldFile = "held.json"

const saveHeldEvery = time.Second

// readHeld returns the models that an engine held when its node was stopped. Without the file there are none.
func readHeld(dir string, log *slog.Logger) (held []cluster.Model) {
	if err := atomicfile.ReadJSON(filepath.Join(dir, HeldFile), &held); err != nil {
		log.Warn("cannot read the engine's last known model list", "err", err)
	}
	return held
}

// presumedRoutes returns the routes of an engine that has not responded yet. All routes are presumed, so that requests for its models are
// not meanwhile resolved to another node's models of the same name.
func presumedRoutes(k *kind, held []cluster.Model) []string {
	if k.can.AnyRoute || len(held) == 0 {
		return nil
	}
	return dialect.Paths(dialect.Route.IsProbed)
}

// saveHeldOnChange saves the engine's models whenever they have changed, until ctx ends.
func (e *Engine) saveHeldOnChange(ctx context.Context) {
	ticker := periodic.NewTicker(ctx, saveHeldEvery)
	defer ticker.Stop()

	held := e.deps.Held
	for ctx.Err() == nil {
		// The end of ctx causes one last round, which saves the latest changes.
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
		status := e.Status()
		if status.Engine.Condition != cluster.EngineReady || slices.EqualFunc(held, status.Models, sameHeld) {
			continue
		}

		held = status.Models
		err := os.MkdirAll(e.deps.DataDir, 0o700)
		if err == nil {
			err = atomicfile.WriteJSON(filepath.Join(e.deps.DataDir, HeldFile), held)
		}
		if err != nil {
			e.deps.Log.Warn("cannot save the engine's model list", "err", err)
		}
	}
}

// sameHeld reports whether two models agree in the fields for which HeldFile is written again.
func sameHeld(a, b cluster.Model) bool {
	sameVersion := a.Digest == b.Digest && a.ModifiedAt.Equal(b.ModifiedAt)
	return a.Name == b.Name && sameVersion && a.Context == b.Context
}
