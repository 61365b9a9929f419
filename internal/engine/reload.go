package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// This file restarts a supervised engine, which is one that the node has started itself, or makes it read its model folder again.

const (
	reloadPollInterval = 50 * time.Millisecond // how often the functions here check what they are waiting for
	maxWaitForIdle     = 10 * time.Second      // after this time, Reload blocks new requests, so that the engine becomes idle
	modelSuffix        = ".gguf"
)

// errRestart means that Reload has ended the engine to restart it.
var errRestart = errors.New("restart to reload the models")

// Folder returns the model folder of a supervised llama-server, or "" for other engines. The llama-server lists each
// file under its name without .gguf. Call Reload after every change in the folder.
func (e *Engine) Folder() string {
	if !e.kind().servesFiles || e.cfg.Command == "" {
		return ""
	}
	return e.ModelsDir()
}

// Ended returns why a supervised engine ended by itself since its last intended start, or "" if it did not.
func (e *Engine) Ended() string {
	if why := e.exitReason.Load(); why != nil {
		return *why
	}
	return ""
}

// Crashes returns how often a supervised engine ended by itself.
func (e *Engine) Crashes() int64 { return e.crashes.Load() }

// Reload makes a supervised llama-server read its model folder again. A llama-server with several models can do that
// while it serves requests. Otherwise Reload restarts it as soon as it is idle. If it is not idle after a while, it
// gets no new requests until the current ones have ended.
//
// replaced says that a file in the folder has new content. Then the llama-server always needs a restart. Status shows
// the change some time after Reload has returned.
func (e *Engine) Reload(ctx context.Context, replaced bool) error {
	if !replaced && e.multiModel.Load() {
		upToDate := e.rescan(ctx)
		if upToDate {
			return nil
		}
	}

	select {
	case e.reloadLock <- struct{}{}:
		defer func() { <-e.reloadLock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	startsBefore := e.starts.Load()
	began := time.Now()
	for {
		force := time.Since(began) > maxWaitForIdle
		drained := e.tryDrain(ctx, startsBefore, force)
		if drained {
			break
		}
		if !periodic.Sleep(ctx, reloadPollInterval) {
			return context.Cause(ctx)
		}
	}

	// The new status says that the engine is starting, so that clients wait instead of getting an error.
	e.update(ctx, false)
	e.requestRestart()
	for e.starts.Load() == startsBefore {
		if !periodic.Sleep(ctx, reloadPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// Restart restarts a supervised engine and returns when it is ready. It waits until the engine is idle, unless the engine is frozen. If a
// frozen engine has recovered since the caller checked, Restart returns an error, so that no response is aborted.
func (e *Engine) Restart(ctx context.Context, frozen bool) error {
	if e.cfg.Command == "" {
		return errors.New("the engine was not started by this node")
	}
	if frozen && e.Status().Engine.Condition != cluster.EngineSilent {
		return errors.New("the engine is no longer frozen")
	}

	if !frozen {
		if err := e.Reload(ctx, true); err != nil {
			return err
		}
	}

	if frozen {
		startsBefore := e.starts.Load()
		e.requestRestart()
		for e.starts.Load() == startsBefore && ctx.Err() == nil {
			periodic.Sleep(ctx, reloadPollInterval)
		}
	}

	for e.Status().Engine.Condition != cluster.EngineReady {
		if !periodic.Sleep(ctx, reloadPollInterval) {
			return fmt.Errorf("restart the engine: it is not responding yet: %w", context.Cause(ctx))
		}
	}
	return nil
}

// requestRestart asks supervise to restart the engine's process, unless such a request is already pending.
func (e *Engine) requestRestart() {
	periodic.Wake(e.restartRequests)
}

// tryDrain blocks new requests if the engine is idle, and returns true. With force, it blocks them at once and waits until the current
// ones have ended. If it returns false, the engine continues to serve requests. startsBefore is the caller's reading of e.starts, by which
// tryDrain notices that the engine has restarted for another reason.
func (e *Engine) tryDrain(ctx context.Context, startsBefore int64, force bool) bool {
	if !force && !e.Idle() {
		return false
	}

	// An engine without a base URL gets no new requests.
	base := e.baseURL.Swap(nil)
	if force && !e.Idle() {
		e.update(ctx, false)
		for !e.Idle() && ctx.Err() == nil && e.starts.Load() == startsBefore {
			periodic.Sleep(ctx, reloadPollInterval)
		}
	}
	if e.Idle() && ctx.Err() == nil {
		return true
	}

	// The engine gets its URL back, unless a restart has made that URL obsolete.
	if base != nil && e.starts.Load() == startsBefore {
		e.baseURL.CompareAndSwap(nil, base)
	}
	return false
}

// rescan asks a llama-server with several models to read its folder again. It returns false if the llama-server does
// not list exactly the models in the folder.
func (e *Engine) rescan(ctx context.Context) bool {
	list, err := e.get(ctx, "/models?reload=1")
	if err != nil {
		return false
	}
	var listed []string
	for _, m := range gjson.GetBytes(list, "data").Array() {
		listed = append(listed, m.Get("id").String())
	}

	files, err := modelFiles(e.ModelsDir())
	if err != nil || len(files) != len(listed) {
		return false
	}
	for _, file := range files {
		if !slices.Contains(listed, strings.TrimSuffix(file, modelSuffix)) {
			return false
		}
	}
	return true
}

// modelFiles returns the names of the model files in a folder.
func modelFiles(dir string) ([]string, error) { return fs.Glob(sharedfile.DirFS(dir), "*"+modelSuffix) }

// hasModel reports whether a folder contains the model, as a file or as a subfolder.
func hasModel(dir, model string) bool {
	for _, name := range []string{model + modelSuffix, model} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}
