package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/logfile"
	"github.com/ollamamax/ollamamax/internal/lib/process"
)

const (
	minBackoff  = 500 * time.Millisecond
	maxBackoff  = 30 * time.Second
	steadyAfter = time.Minute // an engine that has run for this long restarts with minBackoff again
)

// errNoModels means that the model folder is empty. A llama-server cannot start without a model.
var errNoModels = errors.New("no *" + modelSuffix)

func recordPath(dataDir string) string { return filepath.Join(dataDir, "engine.json") }

// supervise keeps the engine running until ctx ends. If the engine ends, supervise restarts it after an increasing delay.
func (e *Engine) supervise(ctx context.Context) error {
	if err := EndOrphan(e.deps.DataDir, e.deps.Log); err != nil {
		return err
	}
	backoff := minBackoff
	for {
		began := time.Now()
		err := e.runOnce(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, errRestart) {
			e.exitReason.Store(nil)
			backoff = minBackoff
			continue
		}
		if time.Since(began) > steadyAfter || errors.Is(err, errNoModels) { // start soon after somebody adds a model
			backoff = minBackoff
		}
		if !errors.Is(err, errNoModels) {
			e.crashes.Add(1)
		}
		ended := err.Error()
		if before := e.exitReason.Swap(&ended); !errors.Is(err, errNoModels) || before == nil || *before != ended {
			e.deps.Log.Warn("engine exited; restarting it", "command", e.cfg.Command, "err", err, "in", backoff)
		}
		e.update(ctx, false) // so that the engine gets no more requests
		select {
		case <-ctx.Done():
			return nil
		case <-e.restartRequests:
			e.exitReason.Store(nil)
			backoff = minBackoff
			continue
		case <-time.After(backoff):
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// runOnce starts the engine in its own process group, and returns when the whole group has ended.
func (e *Engine) runOnce(ctx context.Context) error {
	select {
	case <-e.restartRequests: // this start is the requested one
	default:
	}
	addr, err := process.FreeAddr()
	if err != nil {
		return err
	}
	cmd, err := e.command(addr)
	if err != nil {
		return err
	}
	p, err := process.Start(cmd, recordPath(e.deps.DataDir), e.deps.Log, e.beginOutput(ctx))
	if err != nil {
		return err
	}
	e.baseURL.Store(&url.URL{Scheme: "http", Host: addr})
	e.pid.Store(int64(p.PID))
	e.deps.Log.Info("engine started", "command", e.cfg.Command, "pid", p.PID, "addr", addr)
	select {
	case <-p.Ended:
		err = p.Err
	case <-e.restartRequests:
		err = errRestart
	case <-ctx.Done():
		err = ctx.Err()
	}
	p.Stop()
	e.baseURL.Store(nil)
	e.pid.Store(0)
	e.hangs.Store(false)
	e.transport.CloseIdleConnections()
	return err
}

// command prepares a start of the engine at an address.
func (e *Engine) command(addr string) (*exec.Cmd, error) {
	models := e.ModelsDir()
	if err := os.MkdirAll(models, 0o755); err != nil {
		return nil, fmt.Errorf("create the model folder: %w", err)
	}
	if e.deps.Name != "" { // for the record of its process
		if err := os.MkdirAll(e.deps.DataDir, 0o700); err != nil {
			return nil, fmt.Errorf("create the engine's folder: %w", err)
		}
	}
	args, env, err := e.kind().start(e, addr, models)
	e.starts.Add(1)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(e.cfg.Command, args...)
	cmd.Env = append(append([]string{}, e.deps.Environ...), env...)
	for k, v := range e.cfg.Env {
		cmd.Env = append(cmd.Env, k+"="+v)
	}
	cmd.Env = e.withSlotFolder(cmd.Env)
	return cmd, nil
}

// EndOrphan ends the engine that a crashed node left behind.
func EndOrphan(dataDir string, log *slog.Logger) error {
	return process.EndOrphan(recordPath(dataDir), log)
}

// EndOrphans calls EndOrphan for all engines of a Set.
func EndOrphans(dataDir string, log *slog.Logger) error {
	err := EndOrphan(dataDir, log)
	folders, _ := os.ReadDir(filepath.Join(dataDir, OthersFolder)) // there may be none
	for _, folder := range folders {
		if folder.IsDir() {
			err = errors.Join(err, EndOrphan(filepath.Join(dataDir, OthersFolder, folder.Name()), log))
		}
	}
	return err
}

// beginOutput returns the function that logs the output of the process which is about to start.
func (e *Engine) beginOutput(ctx context.Context) func(text string, cut bool) {
	e.hadInput.Store(false)
	hidden, lastResponse := e.processSecrets(), e.lastHeardAt.Load()
	return func(text string, cut bool) {
		line := logfile.EngineLine{Text: text, Masked: string(hidden.mask([]byte(text)))}
		line.HadInput = e.hadInput.Load() || e.lastHeardAt.Load() != lastResponse // once it is up, programs may use it directly
		logLine(ctx, e.deps.Log, line, cut)
	}
}

// logLine logs a line of the engine's output: warnings and errors at their own levels, the rest at debug level.
func logLine(ctx context.Context, log *slog.Logger, line logfile.EngineLine, cut bool) {
	text, level := line.Text, slog.LevelDebug
	switch {
	case ctx.Err() != nil: // errors during the stop do not matter
	case strings.Contains(text, "streamResponse failed to encode json error"): // a client has left; see disconnect.go
	case strings.Contains(text, "level=ERROR"), strings.HasPrefix(text, "Error:"), strings.HasPrefix(text, "panic:"):
		level = slog.LevelError
	case llamaError(text):
		level = slog.LevelError
	case strings.Contains(text, "level=WARN"):
		level = slog.LevelWarn
	case strings.Contains(text, ` msg="Load failed" `): // Ollama logs the cause only at INFO level
		level = slog.LevelWarn
	}
	log.Log(ctx, level, "engine output", "line", line, "cut", cut)
}

// llamaError reports whether a line of llama-server's log is an error. The second word of a line is its level.
func llamaError(line string) bool {
	_, rest, _ := strings.Cut(line, " ")
	return strings.HasPrefix(rest, "E ")
}
