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
)

const (
	idleEvery      = 50 * time.Millisecond
	maxWaitForIdle = 10 * time.Second // afterwards new requests wait, so that the engine becomes idle
	modelSuffix    = ".gguf"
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
	if !replaced && e.multiModel.Load() && e.rescan(ctx) {
		return nil
	}
	select {
	case e.reloadLock <- struct{}{}:
		defer func() { <-e.reloadLock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	before := e.starts.Load()
	ticker := time.NewTicker(idleEvery)
	defer ticker.Stop()
	for began := time.Now(); !e.closeWhenIdle(ctx, before, time.Since(began) > maxWaitForIdle); {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	e.update(ctx, false) // so that clients wait instead of getting an error
	select {
	case e.restartRequests <- struct{}{}:
	default: // it is restarting already
	}
	for e.starts.Load() == before {
		select {
		case <-ticker.C:
		case <-ctx.Done():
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
	ticker := time.NewTicker(idleEvery)
	defer ticker.Stop()
	if before := e.starts.Load(); frozen {
		select {
		case e.restartRequests <- struct{}{}:
		default: // it is restarting already
		}
		for e.starts.Load() == before && ctx.Err() == nil {
			<-ticker.C
		}
	}
	for e.Status().Engine.Condition != cluster.EngineReady {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("restart the engine: it is not responding yet: %w", context.Cause(ctx))
		}
	}
	return nil
}

// closeWhenIdle blocks new requests if the engine is idle, and returns true. With wait, it blocks them at once and
// waits until the current ones have ended. If it returns false, the engine continues to serve requests.
func (e *Engine) closeWhenIdle(ctx context.Context, run int64, wait bool) bool {
	if !wait && !e.Idle() {
		return false
	}
	base := e.baseURL.Swap(nil)
	if wait && !e.Idle() {
		e.update(ctx, false)
		ticker := time.NewTicker(idleEvery)
		defer ticker.Stop()
		for !e.Idle() && ctx.Err() == nil && e.starts.Load() == run {
			select {
			case <-ticker.C:
			case <-ctx.Done():
			}
		}
	}
	if e.Idle() && ctx.Err() == nil {
		return true
	}
	if base != nil && e.starts.Load() == run {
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
	return !slices.ContainsFunc(files, func(file string) bool { return !slices.Contains(listed, strings.TrimSuffix(file, modelSuffix)) })
}

// modelFiles returns the names of the model files in a folder.
func modelFiles(dir string) ([]string, error) { return fs.Glob(os.DirFS(dir), "*"+modelSuffix) }

// hasModel reports whether a folder contains the model, as a file or as a subfolder.
func hasModel(dir, model string) bool {
	for _, name := range []string{model + modelSuffix, model} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}
