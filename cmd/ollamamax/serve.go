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
	"runtime/debug"
	"syscall"

	"github.com/libp2p/go-libp2p/gologshim"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/config/settings"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/telemetry"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/machine"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/setup"
	"github.com/ollamamax/ollamamax/internal/supervisor"
)

// nodeRunner is one run of `ollamamax serve`.
type nodeRunner struct {
	cmd       *cobra.Command
	file      string        // the configuration file, or "" for none
	flags     config.Config // the settings on the command line
	takePort  setup.TakePort
	asService bool // the system's service manager has started the command
	service   service.Service
	child     *supervisor.Child // nil unless the service is a per-user one
	output    io.Writer         // gets the log
}

func serveCommand() *cobra.Command {
	var r nodeRunner
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node in the foreground, beside this machine's Ollama",
		Args:  noArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return r.run(cmd.Context()) },
	}
	r.cmd = cmd

	f := cmd.Flags()
	f.BoolVar(&r.asService, "service", false, "run as the service that `ollamamax install` made")
	_ = f.MarkHidden("service")
	f.StringVar(&r.file, "config", "", "configuration `FILE` (YAML)")
	f.StringVar(&r.flags.Node.Name, "name", "", "`NAME` of this node (default: the host name)")
	f.StringVar(&r.flags.Node.DataDir, "data-dir", "", "`DIR` where OllamaMax keeps its data (default: ~/.ollamamax)")
	f.StringVar(&r.flags.API.Listen, "listen", "",
		"`HOST:PORT` of the API; :11435 exposes it on the network and requires API keys (default: 127.0.0.1:11435)")
	f.BoolVar(&r.flags.API.SharedAddress, "shared-address", false,
		"this node is behind a load balancer, so its clients' commands change the cluster's models, and not this machine's")
	f.Var((*listFlag)(&r.flags.P2P.Listen), "p2p-listen",
		"`MULTIADDR` on which to listen for other nodes; may be repeated (default: port 11436, TCP and QUIC)")
	f.StringVar(&r.flags.Cluster.Join, "join", "",
		"join a cluster with a `TOKEN` from 'ollamamax token create' on one of its nodes; - reads it from standard input")
	addTakePortFlag(cmd, &r.takePort, "also serve port 11434, once you have moved Ollama to port 11433; =0.0.0.0 exposes it without API keys")
	engineFlags(cmd, &r.flags)
	f.StringVar(&r.flags.Telemetry.LogLevel, "log-level", "", "log `LEVEL`: debug, info, warn or error")
	return cmd
}

// run chooses the configuration file and the log's output, and runs the node in the foreground or under the service manager.
func (r *nodeRunner) run(ctx context.Context) error {
	if err := checkOneEngine(r.flags); err != nil {
		return err
	}

	r.service = thisService()
	r.output = os.Stderr
	if r.asService {
		r.file = cmp.Or(r.file, r.service.Config)
	}
	r.file = input.Path(cmp.Or(r.file, defaultConfigFile()))

	if !r.asService {
		return r.serve(ctx)
	}
	if r.service.IsPerUser() {
		return r.serveAsChild(ctx)
	}
	r.output = r.service.Output()
	return r.service.Run(ctx, r.serve)
}

// serve runs the node until ctx ends. It loads the settings itself, so that a service's errors in them reach the Windows event log.
func (r *nodeRunner) serve(ctx context.Context) (err error) {
	cfg, err := r.loadConfig()
	if err != nil {
		return err
	}
	// The setting alone is not checked, because a node may start before its Ollama.
	if r.takePort.IsOn() {
		if err := thisHost().CheckOllamaHasMoved(ctx, cfg.API.TakePort, false); err != nil {
			return err
		}
	}

	level := new(slog.LevelVar)
	log, err := r.newLogger(cfg, level)
	if err != nil {
		return err
	}
	// The log is also kept in the data directory. With invalid settings, node.Open refuses to start, and no directory should be left.
	if cfg.Validate() == nil {
		var finish func(error)
		log, finish = logfile.Keep(cfg.Node.DataDir, log)
		defer func() { finish(err) }()
	}
	// Without a handler, libp2p and zeroconf log to standard error.
	gologshim.SetDefaultHandler(telemetry.Demoted(log.Handler()))
	telemetry.CaptureStandardLog(log.Handler())

	for _, warning := range cfg.Warnings {
		log.Warn("check the configuration file", "warning", warning)
	}
	if note := readOllamaHost().engineNote(cfg); note != "" {
		log.Warn(note)
	}

	useHalfTheCores()
	limitMemory(ctx)
	ballast := heapBallast()
	defer runtime.KeepAlive(ballast)

	n, err := node.Open(ctx, cfg, version, log)
	if err != nil {
		return withOllamaHostNote(err, cfg)
	}
	if err := cfg.Check(); err != nil {
		log.Warn("a setting cannot work", "err", err)
	}

	// The node reloads its settings when the file changes.
	source := config.Source{File: r.file, Load: r.loadConfig}
	n.WatchConfigFile(settings.File{Source: source, Level: level})
	if r.child != nil {
		r.followParent(ctx, n)
	}

	stopInterrupts := abortOnSecondSignal(n)
	defer stopInterrupts()
	stopReloads := reloadOnHangUp(n, log)
	defer stopReloads()
	cancelExtension := context.AfterFunc(ctx, func() { extendStop(n, log) })
	defer cancelExtension()

	return n.Run(ctx)
}

// loadConfig reads the configuration file, and applies the service's folders and the flags to it.
func (r *nodeRunner) loadConfig() (config.Config, error) {
	cfg, err := config.Load(r.file)
	if r.asService {
		cfg.Node.RunDir = r.service.RunDir
		cfg.Node.PerUser = r.service.IsPerUser()
		if cfg.Node.DataDir == config.Default().Node.DataDir {
			cfg.Node.DataDir = r.service.Data
		}
	}

	setFlags(r.cmd, &cfg, r.flags)
	if r.asService && err == nil {
		followTakenPort(&cfg)
	}
	cfg.ApplyTakePort()
	return cfg, err
}

// newLogger returns the node's logger. In the foreground, it completes the commands that messages suggest, so that the user can paste them.
func (r *nodeRunner) newLogger(cfg config.Config, level *slog.LevelVar) (*slog.Logger, error) {
	log, err := telemetry.NewLogger(cfg.Telemetry, r.output, level)
	if err != nil {
		return nil, err
	}
	if r.asService {
		return log, nil
	}

	advice := logAdviser(r.cmd, cfg)
	if isTerminal(r.output) && wantsTerminalLog(cfg.Telemetry) {
		return slog.New(terminalLog{out: r.output, level: level, needsKeys: setup.NeedsKeys(cfg), adviser: advice}), nil
	}
	return slog.New(adviceHandler{log.Handler(), advice}), nil
}

// defaultConfigFile returns the file that OLLAMAMAX_DEFAULT_CONFIG names, or "" if it does not exist. The container image sets
// the variable, because one command line must start a node with and without a mounted file.
func defaultConfigFile() string {
	file := input.Path(os.Getenv("OLLAMAMAX_DEFAULT_CONFIG"))
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	// Any other error is reported when the file is read.
	return file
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

// checkOneEngine refuses flags that name two engines.
func checkOneEngine(flags config.Config) error {
	if flags.Engine.URL != "" && flags.Engine.Command != "" {
		return usageError{errors.New("use either --engine-url or --engine-command, not both: " +
			"the first uses a running engine, the second starts one")}
	}
	return nil
}

// logAdviser returns the adviser that completes the commands in a node's log. It adds --api to them, unless they find the node by
// themselves, which they do if it has the default data directory or the default address.
func logAdviser(cmd *cobra.Command, cfg config.Config) adviser {
	defaults := config.Default()
	apiURL := cluster.Scheme(cfg.API.TLS.On()) + hostaddr.Local(cfg.API.Listen)
	foundByDefault := cfg.Node.DataDir == defaults.Node.DataDir || apiURL == "http://"+defaults.API.Listen
	portIsKnown := setup.APIPort(cfg) != "0"

	a := newAdviser(cmd)
	if !foundByDefault && portIsKnown {
		a.flags["api"] = apiURL
	}
	return a
}

// setFlags writes the flags that the user gave into cfg, over the configuration file.
func setFlags(cmd *cobra.Command, cfg *config.Config, flags config.Config) {
	overrides := []struct {
		name, path string
		set        func()
	}{
		{"name", "node.name", func() { cfg.Node.Name = flags.Node.Name }},
		{"data-dir", "node.data_dir", func() { cfg.Node.DataDir = flags.Node.DataDir }},
		{"listen", "api.listen", func() { cfg.API.Listen = flags.API.Listen }},
		{"shared-address", "api.shared_address", func() { cfg.API.SharedAddress = flags.API.SharedAddress }},
		{takePortFlag, setup.TakePortSetting, func() {
			cfg.API.TakePort = setup.TakePort(cmd.Flag(takePortFlag).Value.String()).Address(cfg.API.TakePort)
		}},
		{"p2p-listen", "p2p.listen", func() { cfg.P2P.Listen = flags.P2P.Listen }},
		{"join", "cluster.join", func() { cfg.Cluster.Join = flags.Cluster.Join }},
		{"engine", "engine.kind", func() { cfg.Engine.Kind = flags.Engine.Kind }},
		{"engine-url", "engine.url", func() {
			cfg.Engine.URL = flags.Engine.URL
			cfg.Engine.Command = ""
		}},
		{"engine-command", "engine.command", func() {
			cfg.Engine.URL = ""
			cfg.Engine.Command = flags.Engine.Command
		}},
		{"log-level", "telemetry.log_level", func() { cfg.Telemetry.LogLevel = flags.Telemetry.LogLevel }},
	}

	for _, f := range overrides {
		if cmd.Flags().Changed(f.name) {
			f.set()
			cfg.Sources[f.path] = "--" + f.name
		}
	}
	cfg.Tidy()
}

// abortOnSecondSignal handles repeated Ctrl-C and SIGTERM. The first one starts a graceful stop, through the context that main cancels.
// The second aborts running responses. The third is no longer caught, and so ends the program.
func abortOnSecondSignal(n *node.Node) (stop func()) {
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

	return func() {
		signal.Stop(signals)
		close(done)
	}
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

	return func() {
		signal.Stop(signals)
		close(signals)
	}
}

// useHalfTheCores leaves half of the cores to the engine, unless GOMAXPROCS is set. A gateway wakes thousands of times a second. With half
// of the cores, that costs a third less CPU time.
func useHalfTheCores() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
}

// limitMemory makes the garbage collector run before the machine or the container is out of RAM, unless GOMEMLIMIT is set.
func limitMemory(ctx context.Context) {
	if ram := machine.ThisSystem().OwnMemory(ctx); ram > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(ram / 4 * 3)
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

// followTakenPort adjusts cfg if Ollama has moved: the node then serves Ollama's old address, and finds its engine at the new one.
func followTakenPort(cfg *config.Config) {
	ollama, hasMoved := service.TakenPort()
	if !hasMoved {
		return
	}

	cfg.API.TakePort = ""
	cfg.API.OllamaListen = ollama.Listen
	cfg.API.OllamaOrigins = ollama.Origins
	if service.HasProxy() {
		cfg.API.OllamaSocket = service.NodeSocket
	}
	if setup.UsesOllamaAt(*cfg, ollama.Listen) {
		cfg.Engine.URL = "http://" + netx.MovedOllama
		cfg.Sources["engine.url"] = "--" + takePortFlag
	}
}
