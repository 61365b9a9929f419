package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func connectCommand() *cobra.Command {
	var cfg connect.Config
	var listen string
	var asService bool
	cmd := &cobra.Command{
		Use:   "connect [URL]",
		Short: "Use a cluster at localhost:11434, with failover, without joining it",
		Long: "Programs on this machine then find the whole cluster where they expect Ollama, and need no API key.\n" +
			"If a node fails, running responses continue through another exposed node.\n" +
			"URL is the address of any exposed node, or an invitation link. It is saved with the key, so you can leave both out next time.",
		Args: atMostOneArg("one URL, and the API key after --token"),
		RunE: func(cmd *cobra.Command, args []string) error {
			// Without a URL, $OLLAMAMAX_TOKEN is ignored, because it may be meant for another cluster than the saved one.
			if len(args) > 0 {
				cfg.URL = args[0]
				cfg.Key = cmp.Or(cfg.Key, os.Getenv("OLLAMAMAX_TOKEN"))
			}
			cfg.Key = pastedKey(cfg.Key)
			cfg.Network = networkOf(cmd.Context())
			cfg.DataDir = cmp.Or(input.Path(cfg.DataDir), defaultConnectDir())
			origins := input.Unquote(os.Getenv("OLLAMA_ORIGINS"))
			cfg.Origins = strings.FieldsFunc(origins, func(c rune) bool { return c == ',' || c == ' ' })

			if asService {
				return runConnectService(cmd.Context(), cfg)
			}
			cfg.Log = connectLog(cmd, cmd.ErrOrStderr())
			return runConnect(cmd.Context(), cfg, config.ListenAddress(listen, netx.OllamaPort))
		},
	}

	f := cmd.Flags()
	f.BoolVar(&asService, "service", false, "run as the service that `ollamamax install --connect URL` made")
	_ = f.MarkHidden("service")
	f.StringVar(&cfg.Key, "token", "", "your API `KEY`; - reads it from standard input (default: $OLLAMAMAX_TOKEN)")
	f.StringVar(&listen, "listen", "",
		"`HOST:PORT` for clients; whoever reaches it uses your API key (default: 127.0.0.1:11434, or 11435 if that is taken)")
	f.StringVar(&cfg.DataDir, "data-dir", "", "`DIR` for the saved key and list of nodes (default: ~/.ollamamax-connect)")
	f.StringVar(&cfg.Fingerprint, "fingerprint", "", "`SHA256` of the node's self-signed certificate (default: trust the first one)")
	return cmd
}

func defaultConnectDir() string { return config.Default().Node.DataDir + "-connect" }

// onlyConnects reports whether this machine has run connect but no node, and returns connect's data directory.
func onlyConnects() (dir string, only bool) {
	if thisHost().HasConnectService() {
		return connectService().Data, true
	}

	_, err := os.Stat(config.Default().Node.DataDir)
	hasNodeData := err == nil
	_, err = os.Stat(filepath.Join(defaultConnectDir(), connect.File))
	hasConnected := err == nil
	return defaultConnectDir(), hasConnected && !hasNodeData && !thisService().Installed()
}

func connectLog(cmd *cobra.Command, out io.Writer) *slog.Logger {
	if isTerminal(os.Stderr) {
		return slog.New(terminalLog{out: out, level: new(slog.LevelVar), adviser: newAdviser(cmd)})
	}
	return slog.New(slog.NewTextHandler(out, nil))
}

// runConnect serves the cluster to this machine's programs until ctx ends.
func runConnect(ctx context.Context, cfg connect.Config, listen string) error {
	// Like a node, connect runs a gateway, which needs less CPU time on fewer cores.
	useHalfTheCores()

	c, err := connect.Open(ctx, cfg)
	if errors.Is(err, connect.ErrNoURL) {
		return usageError{err}
	}
	if err != nil {
		return err
	}
	defer c.Close()

	// Keep makes the runtime record a crash in the data directory. The logger that it returns is not needed.
	_, finish := logfile.Keep(cfg.DataDir, cfg.Log)
	defer finish(nil)

	names := c.Reachable(ctx)
	if len(names) == 1 {
		cfg.Log.Warn("connected to " + names[0] + " only, so there is no failover if it stops: expose another node with --listen :11435")
	} else if len(names) > 1 {
		cfg.Log.Info("connected to " + strings.Join(names, ", "))
	}

	listener, err := listenAsOllama(ctx, cfg, listen)
	if err != nil {
		return fmt.Errorf("listen for clients: %w: choose another address, such as --listen 127.0.0.1:11500", err)
	}
	if !connect.IsLoopback(listener) {
		cfg.Log.Warn("whoever reaches " + listener.Addr().String() + " uses the cluster with your API key")
	}

	address := hostaddr.Local(listener.Addr().String())
	example := "ollama list"
	if address != netx.UsualOllama {
		// At any other address, the ollama command needs OLLAMA_HOST.
		example = cluster.OllamaAt(runtime.GOOS, "http://"+address, "list")
	}
	cfg.Log.Info("the cluster is at http://" + address + "; try it: " + example)

	return c.Serve(ctx, listener)
}

const alternateAddress = "127.0.0.1:11435"

// listenAsOllama listens on the given address. Without one, it takes Ollama's address if that is free, and the next port otherwise.
func listenAsOllama(ctx context.Context, cfg connect.Config, given string) (net.Listener, error) {
	if given != "" {
		return cfg.Network.Listen("tcp", given)
	}
	if listener, err := setup.ListenIfUnused(ctx, cfg.Network, netx.UsualOllama); err == nil {
		return listener, nil
	}

	cfg.Log.Warn("port 11434 is in use, probably by a local Ollama, so the cluster gets port 11435; " +
		"quit that Ollama and start again to use 11434")
	return setup.ListenIfUnused(ctx, cfg.Network, alternateAddress)
}
