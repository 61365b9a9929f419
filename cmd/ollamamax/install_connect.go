package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func installConnectFlags(cmd *cobra.Command, cfg *connect.Config) {
	f := cmd.Flags()
	f.StringVar(&cfg.URL, "connect", "", "run 'ollamamax connect' with this `URL` or invitation link, instead of a node")
	f.StringVar(&cfg.Key, "token", "", "API `KEY` for --connect; - reads it from standard input (default: $OLLAMAMAX_TOKEN)")
	f.StringVar(&cfg.Fingerprint, "fingerprint", "",
		"`SHA256` of the node's self-signed certificate, for --connect (default: trust the first one)")
}

// installsConnect reports whether install is meant for the connect service. installed says whether that exists already.
func installsConnect(cmd *cobra.Command, installed bool) (bool, error) {
	given := cmd.Flags().Changed
	if !given("connect") && !installed {
		if given("token") || given("fingerprint") {
			return false, usageError{errors.New("--token and --fingerprint need --connect URL; to add a node, use --join TOKEN")}
		}
		return false, nil
	}

	nodeFlags := []string{"join", "always-on", "engine", "engine-url", "engine-command", takePortFlag, userFlag}
	if !given("connect") {
		// The user may mean a node's --listen, which requires API keys. This service would share its own key with the network instead.
		nodeFlags = append(nodeFlags, "listen")
	}
	for _, flag := range nodeFlags {
		if !given(flag) {
			continue
		}
		if given("connect") {
			return false, usageError{fmt.Errorf("use either --connect or --%s: the first installs a client, the second a node", flag)}
		}
		return false, fmt.Errorf("this machine runs the connect service: to change it, add --connect URL; to make it a node, first run %s",
			cluster.AsAdministrator(runtime.GOOS, "ollamamax uninstall"))
	}
	return true, nil
}

// serviceAdvice turns advice to run connect into advice that changes the service, which has its own data directory.
func serviceAdvice(text string) string {
	command := "`sudo ollamamax install --connect "
	if runtime.GOOS == "windows" {
		command = strings.Replace(command, "sudo ", "", 1)
	}
	return strings.ReplaceAll(text, "`ollamamax connect ", command)
}

// runConnectService runs connect under the system's service manager, with the settings that install has saved.
func runConnectService(ctx context.Context, cfg connect.Config) error {
	s := connectService()
	cfg.DataDir = s.Data
	cfg.Log = slog.New(slog.NewTextHandler(s.Output(), nil))

	return s.Run(ctx, func(ctx context.Context) error {
		if err := runConnect(ctx, cfg, setup.SavedListen(s)); err != nil {
			return errors.New(serviceAdvice(err.Error()))
		}
		return nil
	})
}
