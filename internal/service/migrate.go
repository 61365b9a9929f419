package service

import (
	"context"
	"errors"
	"fmt"
)

// upgradeOllamaPort brings a takeover up to date with the installed program, without restarting Ollama.
func (s Service) upgradeOllamaPort(ctx context.Context) error {
	if !HasOllamaPort() {
		return nil
	}
	if err := s.writeDropIn(ctx); err != nil {
		return err
	}

	// Between two steps of a conversion nobody serves the port. So systemd runs them, and if they are killed, it restarts Ollama, whose
	// start does the same work. This command has no dollar sign, whose escaping a daemon-reload changes in a transient unit.
	ifKilled := `ExecStopPost=/bin/sh -c 'printenv EXIT_CODE | grep -qx exited || /bin/systemctl --no-block try-restart ollama.service'`
	err := run(ctx, "systemd-run", "--quiet", "--collect", "--property=Type=oneshot", "--property="+ifKilled,
		s.Program, "ollama-port", "convert")
	if err != nil {
		return fmt.Errorf("start the proxy of port 11434: `journalctl -t ollamamax` shows why it failed: %w", err)
	}
	return nil
}

// ConvertOllamaPort has the proxy of the installed program serve the port of an Ollama that has moved. A running proxy is replaced when it
// is idle. If there was none, as in 0.7.0, and none starts, the node keeps serving the port itself.
func (s Service) ConvertOllamaPort(ctx context.Context) error {
	port, hasMoved := TakenPort()
	if !hasMoved {
		return nil
	}

	hadProxy := HasProxy()
	err := startProxy(ctx, s.Program, port.Listen)
	switch {
	case err == nil && hadProxy:
		return run(ctx, "systemctl", "reload", proxyService)
	case err != nil && !hadProxy:
		// This fails if the units were never written.
		_ = run(ctx, "/bin/sh", "-c", stopProxy)
		return errors.Join(err, restartNode(ctx))
	}
	return err
}
