package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/supervisor"
)

// superviseCommand returns the hidden command that Windows runs at login, if the node is installed for one user.
func superviseCommand() *cobra.Command {
	var replaces bool
	cmd := &cobra.Command{
		Use:    supervisor.Command,
		Short:  "Keep this user's node running on Windows",
		Hidden: true,
		Args:   noArgs,
		RunE:   func(cmd *cobra.Command, _ []string) error { return supervise(cmd.Context(), replaces) },
	}
	cmd.Flags().BoolVar(&replaces, supervisor.ReplaceFlag, false, "replace the running parent and node")
	return cmd
}

func supervise(ctx context.Context, replaces bool) (err error) {
	s := thisService()
	if !s.IsPerUser() {
		return errors.New("this command only serves a node that is installed for one user on Windows: use `ollamamax install`")
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}

	// The log is in the default data directory, because a mistake in the configuration would hide any other.
	log, finish := logfile.Append(s.Data, slog.New(slog.NewTextHandler(io.Discard, nil)))
	defer func() { finish(err) }()

	return supervisor.Run(ctx, supervisor.Config{
		Log:      log.With("process", "parent"),
		Node:     []string{program, "serve", "--service"},
		TakePort: func() (string, error) { return validTakePort(s.Config) },
		RunDir:   s.RunDir,
		Replaces: replaces,
	})
}

// validTakePort returns api.take_port, if a node would accept the configuration file.
func validTakePort(file string) (string, error) {
	cfg, err := config.Load(file)
	if err != nil {
		return "", err
	}
	cfg.Tidy()
	cfg.ApplyTakePort()
	return cfg.API.TakePort, cfg.Validate()
}

// serveAsChild runs the node of a per-user installation. Its log goes only to the data directory, and its parent records its last error.
func (r *nodeRunner) serveAsChild(ctx context.Context) (err error) {
	r.output = io.Discard
	r.child, err = supervisor.BecomeChild(ctx)
	if err != nil {
		return err
	}

	ctx, cancel := r.child.UntilStopped(ctx)
	defer cancel()
	return r.serve(ctx)
}

// followParent makes an opened node share Ollama's port with its parent, and limits its stop, as a service manager would.
func (r *nodeRunner) followParent(ctx context.Context, n *node.Node) {
	n.ShareOllamaPort(r.child)
	context.AfterFunc(r.child.SessionEnded, n.Hurry)
	context.AfterFunc(ctx, func() {
		time.AfterFunc(n.StopTime(), func() { os.Exit(exitFailure) })
	})
}
