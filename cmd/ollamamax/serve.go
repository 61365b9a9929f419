package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/libp2p/go-libp2p/gologshim"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/config/settings"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/logfile"
	"github.com/ollamamax/ollamamax/internal/lib/telemetry"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/service"
)

func serveCommand() *cobra.Command {
	var file string
	var asService bool
	var flags config.Config
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node in the foreground, beside this machine's Ollama",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := oneEngine(flags); err != nil {
				return err
			}
			svc, output := thisService(), io.Writer(os.Stderr)
			if asService {
				output, file = svc.Output(), cmp.Or(file, svc.Config)
			}
			file = input.Path(cmp.Or(file, defaultConfigFile()))
			load := func() (config.Config, error) {
				cfg, err := config.Load(file)
				if asService {
					cfg.Node.RunDir = svc.RunDir
					if cfg.Node.DataDir == config.Default().Node.DataDir {
						cfg.Node.DataDir = svc.Data
					}
				}
				setFlags(cmd, &cfg, flags)
				if asService && err == nil {
					followTakenPort(&cfg)
				}
				return cfg, err
			}
			serve := func(ctx context.Context) (err error) {
				cfg, err := load()
				if err != nil {
					return err
				}
				level := new(slog.LevelVar)
				log, err := telemetry.NewLogger(cfg.Telemetry, output, level)
				if err != nil {
					return err
				}
				if !asService && isTerminal(output) && wantsTerminalLog(cfg.Telemetry) {
					log = slog.New(terminalLog{out: output, level: level, keys: needsKeys(cfg), adviser: logAdviser(cmd, cfg)})
				} else if !asService {
					log = slog.New(adviceHandler{log.Handler(), logAdviser(cmd, cfg)})
				}
				if cfg.Validate() == nil { // else node.Open refuses to start, and no data directory should be left behind
					var finish func(error)
					log, finish = logfile.Keep(cfg.Node.DataDir, log)
					defer func() { finish(err) }()
				}
				gologshim.SetDefaultHandler(telemetry.Demoted(log.Handler())) // else libp2p logs to stderr
				for _, warning := range cfg.Warnings {
					log.Warn("check the configuration file", "warning", warning)
				}
				if note := readOllamaHost().engineNote(cfg); note != "" {
					log.Warn(note)
				}
				useHalfTheCores()
				defer runtime.KeepAlive(heapBallast())
				n, err := node.Open(ctx, cfg, version, log)
				if err != nil {
					return withOllamaHost(err, cfg)
				}
				if err := cfg.Check(); err != nil {
					log.Warn("a setting cannot work", "err", err)
				}
				n.Follow(settings.File{Source: config.Source{File: file, Load: load}, Level: level})
				defer hurryOnSecondSignal(n)()
				defer reloadOnHangUp(n, log)()
				defer context.AfterFunc(ctx, func() { extendStop(n, log) })()
				return n.Run(ctx)
			}
			if asService {
				return svc.Run(cmd.Context(), serve) // serve loads the settings itself, so that their errors reach the Windows event log
			}
			return serve(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.BoolVar(&asService, "service", false, "run as the service that `ollamamax install` made")
	_ = f.MarkHidden("service") // fails only for an unknown flag
	f.StringVar(&file, "config", "", "configuration `FILE` (YAML)")
	f.StringVar(&flags.Node.Name, "name", "", "`NAME` of this node (default: the host name)")
	f.StringVar(&flags.Node.DataDir, "data-dir", "", "`DIR` where OllamaMax keeps its data (default: ~/.ollamamax)")
	f.StringVar(&flags.API.Listen, "listen", "",
		"`HOST:PORT` of the API; :11435 exposes it on the network and requires API keys (default: 127.0.0.1:11435)")
	f.Var((*listFlag)(&flags.P2P.Listen), "p2p-listen",
		"`MULTIADDR` on which to listen for other nodes; may be repeated (default: port 11436, TCP and QUIC)")
	f.StringVar(&flags.Cluster.Join, "join", "",
		"join a cluster with a `TOKEN` from 'ollamamax token create' on one of its nodes; - reads it from standard input")
	engineFlags(cmd, &flags)
	f.StringVar(&flags.Telemetry.LogLevel, "log-level", "", "log `LEVEL`: debug, info, warn or error")
	return cmd
}

// defaultConfigFile returns the file that OLLAMAMAX_DEFAULT_CONFIG names, or "" if it does not exist. The container image sets
// the variable, because one command line must start a node with and without a mounted file.
func defaultConfigFile() string {
	file := input.Path(os.Getenv("OLLAMAMAX_DEFAULT_CONFIG"))
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return file // if it cannot be read, the node says so
}

// engineFlags adds the flags that name the machine's main engine.
func engineFlags(cmd *cobra.Command, flags *config.Config) {
	f := cmd.Flags()
	f.StringVar((*string)(&flags.Engine.Kind), "engine", "",
		"`KIND` of engine: ollama, llama-server or openai; or none, for a node that only forwards requests (default: ollama)")
	f.StringVar(&flags.Engine.URL, "engine-url", "",
		"`URL` of a running engine (default: http://127.0.0.1:11434; llama-server: port 8080 or 9931)")
	f.StringVar(&flags.Engine.Command, "engine-command", "",
		"`PATH` of an ollama or llama-server program that OllamaMax starts and stops itself")
}

// oneEngine refuses flags that name two engines.
func oneEngine(flags config.Config) error {
	if flags.Engine.URL != "" && flags.Engine.Command != "" {
		return usageError{errors.New("use either --engine-url or --engine-command, not both: the first uses a running engine, the second starts one")}
	}
	return nil
}

// logAdviser returns the adviser for the log of a node. Commands find a node by themselves only if it has the default data
// directory or the default address.
func logAdviser(cmd *cobra.Command, cfg config.Config) adviser {
	a, usual := newAdviser(cmd), config.Default()
	at := cluster.Scheme(cfg.API.TLS.On()) + hostaddr.Local(cfg.API.Listen)
	if cfg.Node.DataDir != usual.Node.DataDir && at != "http://"+usual.API.Listen && port(cfg) != "0" {
		a.flags["api"] = at
	}
	return a
}

// setFlags writes the flags that the user gave into cfg, over the configuration file.
func setFlags(cmd *cobra.Command, cfg *config.Config, flags config.Config) {
	for _, f := range []struct {
		name, path string
		set        func()
	}{
		{"name", "node.name", func() { cfg.Node.Name = flags.Node.Name }},
		{"data-dir", "node.data_dir", func() { cfg.Node.DataDir = flags.Node.DataDir }},
		{"listen", "api.listen", func() { cfg.API.Listen = flags.API.Listen }},
		{"p2p-listen", "p2p.listen", func() { cfg.P2P.Listen = flags.P2P.Listen }},
		{"join", "cluster.join", func() { cfg.Cluster.Join = flags.Cluster.Join }},
		{"engine", "engine.kind", func() { cfg.Engine.Kind = flags.Engine.Kind }},
		{"engine-url", "engine.url", func() { cfg.Engine.URL, cfg.Engine.Command = flags.Engine.URL, "" }},
		{"engine-command", "engine.command", func() { cfg.Engine.URL, cfg.Engine.Command = "", flags.Engine.Command }},
		{"log-level", "telemetry.log_level", func() { cfg.Telemetry.LogLevel = flags.Telemetry.LogLevel }},
	} {
		if cmd.Flags().Changed(f.name) {
			f.set()
			cfg.Sources[f.path] = "--" + f.name
		}
	}
	cfg.Tidy()
}

// hurryOnSecondSignal handles repeated Ctrl-C and SIGTERM. The first one starts a graceful stop, the second aborts running responses, and
// the third ends the program.
func hurryOnSecondSignal(n *node.Node) (stop func()) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	done := make(chan struct{})
	go func() {
		for range 2 {
			select {
			case <-signals:
			case <-done:
				return
			}
		}
		n.Hurry()
		signal.Stop(signals)
	}()
	return func() { signal.Stop(signals); close(done) }
}

// extendStop has systemd wait as long as the node may take to stop.
func extendStop(n *node.Node, log *slog.Logger) {
	if err := service.ExtendStop(n.StopTime()); err != nil {
		log.Warn("systemd may kill this node before its responses have finished; raise TimeoutStopSec in its unit", "err", err)
	}
}

// reloadOnHangUp reloads the configuration on SIGHUP, as other services do. At a terminal, SIGHUP means that the window was closed, and
// ends the program.
func reloadOnHangUp(n *node.Node, log *slog.Logger) (stop func()) {
	if isTerminal(os.Stdin) {
		return func() {}
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	go func() {
		for range signals {
			if _, err := n.Reload(); err != nil {
				log.Error("cannot reload the configuration: keeping the previous settings", "err", err)
			}
		}
	}()
	return func() { signal.Stop(signals); close(signals) }
}

// useHalfTheCores leaves half of the cores to the engine, unless GOMAXPROCS is set. A gateway wakes thousands of times a second. With half
// of the cores, that costs a third less CPU time.
func useHalfTheCores() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
}

// heapBallast returns memory that the caller must keep and never touch. The system provides no real memory for it, but the garbage
// collector counts it. So the collector runs once for every 32 MiB instead of all the time. With GOGC set, heapBallast returns nil.
func heapBallast() []byte {
	if os.Getenv("GOGC") != "" {
		return nil
	}
	return make([]byte, 32<<20)
}
