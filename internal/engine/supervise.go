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

	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/lib/process"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/logfile"
)

const (
	minBackoff  = 500 * time.Millisecond
	maxBackoff  = 30 * time.Second
	steadyAfter = time.Minute // an engine that has run for this long restarts with minBackoff again
)

// errNoModels means that the model folder is empty. A llama-server cannot start without a model.
var errNoModels = errors.New("no *" + modelSuffix)

// recordPath returns the file that records the engine's process, so that a node can end that process after its own crash.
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

		// An empty model folder is no crash. The delay stays short, so that the engine starts soon after somebody adds a model.
		hasNoModels := errors.Is(err, errNoModels)
		if time.Since(began) > steadyAfter || hasNoModels {
			backoff = minBackoff
		}
		if !hasNoModels {
			e.crashes.Add(1)
		}

		// Every crash is logged, but an empty folder only once.
		reason := err.Error()
		previous := e.exitReason.Swap(&reason)
		isNewReason := previous == nil || *previous != reason
		if !hasNoModels || isNewReason {
			e.deps.Log.Warn("engine exited; restarting it", "command", e.cfg.Command, "err", err, "in", backoff)
		}

		// The status is updated at once, so that the engine gets no more requests.
		e.update(ctx, false)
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
	// This start satisfies a pending request for a restart.
	select {
	case <-e.restartRequests:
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
	p, err := process.Start(cmd, recordPath(e.deps.DataDir), e.deps.Log, e.newOutputLogger(ctx))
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
	if line := e.startError.Load(); line != nil && errors.Is(err, p.Err) {
		err = fmt.Errorf("%w: %s", err, *line)
	}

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

	// An engine other than the main one has a folder of its own for the record of its process.
	if e.deps.Name != "" {
		if err := os.MkdirAll(e.deps.DataDir, 0o700); err != nil {
			return nil, fmt.Errorf("create the engine's folder: %w", err)
		}
	}

	args, env, err := e.kind().start(e, addr, models)
	e.starts.Add(1)
	if err != nil {
		return nil, err
	}

	cmd := process.Background(exec.Command(e.cfg.Command, args...))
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
	// The folder is missing if the node has only its main engine.
	folders, _ := sharedfile.ReadDir(filepath.Join(dataDir, OthersFolder))
	for _, folder := range folders {
		if folder.IsDir() {
			err = errors.Join(err, EndOrphan(filepath.Join(dataDir, OthersFolder, folder.Name()), log))
		}
	}
	return err
}

// newOutputLogger returns the function that logs each line of the process which is about to start. cut says that the line was truncated.
func (e *Engine) newOutputLogger(ctx context.Context) func(text string, cut bool) {
	e.hadInput.Store(false)
	e.startError.Store(nil)
	secrets := e.processSecrets()
	heardBeforeStart := e.lastHeardAt.Load()

	return func(text string, cut bool) {
		// Once the engine has had input, its output may quote a prompt. As soon as it is up, other programs may send it some directly.
		line := logfile.EngineLine{Text: text, Masked: string(secrets.mask([]byte(text)))}
		isUp := e.lastHeardAt.Load() != heardBeforeStart
		line.HadInput = e.hadInput.Load() || isUp
		logLine(ctx, e.deps.Log, line, cut)

		if !line.HadInput && outputLevel(text) == slog.LevelError {
			e.startError.Store(new(plaintext.Line(plaintext.Cut(line.Masked, maxQuotedError))))
		}
	}
}

// logLine logs a line of the engine's output: warnings and errors at their own levels, the rest at debug level.
func logLine(ctx context.Context, log *slog.Logger, line logfile.EngineLine, cut bool) {
	// Errors do not matter while the node is stopping the engine.
	level := slog.LevelDebug
	if ctx.Err() == nil {
		level = outputLevel(line.Text)
	}
	log.Log(ctx, level, "engine output", "line", line, "cut", cut)
}

// outputLevel returns the log level for a line of the engine's output.
func outputLevel(text string) slog.Level {
	// This error only means that a client has left. See disconnect.go.
	if strings.Contains(text, "streamResponse failed to encode json error") {
		return slog.LevelDebug
	}

	isOllamaError := strings.Contains(text, "level=ERROR") || strings.HasPrefix(text, "Error:") || strings.HasPrefix(text, "panic:")
	if isOllamaError || isLlamaServerError(text) {
		return slog.LevelError
	}

	// Ollama logs the cause of a failed load only at INFO level.
	if strings.Contains(text, "level=WARN") || strings.Contains(text, ` msg="Load failed" `) {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// isLlamaServerError reports whether a line of llama-server's log is an error. The second word of a line is its level.
func isLlamaServerError(line string) bool {
	_, rest, _ := strings.Cut(line, " ")
	return strings.HasPrefix(rest, "E ")
}
