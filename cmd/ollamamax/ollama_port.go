package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portproxy"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// ollamaPortCommand returns a hidden group of commands, which systemd and the packages' scripts run.
func ollamaPortCommand() *cobra.Command {
	step := func(use, short string, run func(*cobra.Command) error) *cobra.Command {
		return &cobra.Command{
			Use:    use,
			Short:  short,
			Hidden: true,
			Args:   noArgs,
			RunE:   func(cmd *cobra.Command, _ []string) error { return run(cmd) },
		}
	}

	move := step("move", "Move a starting Ollama off its port", func(cmd *cobra.Command) error {
		if err := thisService().MoveOllama(cmd.Context()); err != nil {
			return fmt.Errorf("OllamaMax leaves Ollama on its own port: %w", err)
		}
		return nil
	})
	giveBack := step("return", "Give the port back to Ollama", func(cmd *cobra.Command) error {
		return setup.ReturnPort(cmd.Context(), thisHost(), userOf(cmd))
	})
	convert := step("convert", "Have this program's proxy serve the port", func(cmd *cobra.Command) error {
		return thisService().ConvertOllamaPort(cmd.Context())
	})
	proxy := step("proxy", "Pass the port's requests to the node, or else to Ollama", func(cmd *cobra.Command) error {
		return runPortProxy(cmd.Context())
	})

	group := groupCommand("ollama-port", "Serve Ollama's port under systemd", move, giveBack, convert, proxy)
	group.Hidden = true
	return group
}

// runPortProxy serves the port that systemd has opened. It reads neither the node's settings nor its data.
func runPortProxy(ctx context.Context) error {
	// The proxy only copies bytes. Further threads would spend more time on waking each other.
	runtime.GOMAXPROCS(1)

	reload, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGHUP)
	defer stop()
	listener, err := service.ProxyListener()
	if err != nil {
		return err
	}

	bound, err := netip.ParseAddrPort(listener.Addr().String())
	proxy := portproxy.New(portproxy.Config{
		Log:        slog.New(slog.NewTextHandler(os.Stderr, nil)),
		NodeSocket: service.NodeSocket,
		Ollama:     netx.MovedOllama,
		OnLoopback: err != nil || bound.Addr().IsLoopback(),
	})
	return proxy.Serve(ctx, listener, reload.Done())
}
