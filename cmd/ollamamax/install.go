package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/service"
)

const (
	startTimeout  = 2 * time.Minute  // for the service to start
	engineTimeout = 15 * time.Second // for the service to find an Ollama that has restarted
	leaderTimeout = 5 * time.Second  // for an election after the service has restarted
	folderTimeout = 5 * time.Second  // for the service to look into Ollama's model folder

	// idleTimeout is for running responses to end, before the service restarts. Unlike a stopping node, it accepts requests meanwhile.
	idleTimeout = config.DefaultStopGrace

	startPollInterval = 200 * time.Millisecond // between two checks whether a service or an engine has started
)

// keepYourFlags follows the news that an installation replaces `ollamamax serve`. Its argument is the configuration file.
const keepYourFlags = "If you passed flags to that command, add the same settings to %s.\n"

// thisService returns the service of this machine, installed or not.
func thisService() service.Service { return service.Here(installersHome()) }

// installersHome returns the home directory of the user who runs the command. Under sudo, that user is not root.
func installersHome() string {
	who, err := service.Installer()
	if err != nil {
		who.Home, _ = os.UserHomeDir()
	}
	return who.Home
}

// asAdministrator says how to run a command that changes this machine's installation. A per-user installation needs no administrator.
func asAdministrator(command string) string {
	return cluster.AsInstaller(runtime.GOOS, thisService().IsPerUser(), command)
}

func installCommand() *cobra.Command {
	var token string
	var alwaysOn bool
	var flags config.Config
	var connection connect.Config
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install OllamaMax as a service that starts at boot",
		Long: "Installs OllamaMax as a service that starts at boot. Ollama is not changed, unless you agree to it.\n" +
			"On Windows without an administrator, it installs for the current user instead, and starts at login.\n" +
			"At a terminal, a first installation offers to take over Ollama's port, " +
			"to let other devices connect, and to keep the KV cache.\n" +
			"Run it again to upgrade the service to this binary, to join a cluster, or to change the listen address or the engine,\n" +
			"which are both saved in the configuration file. To undo it, run `ollamamax uninstall`.\n" +
			"With --connect, the service runs `ollamamax connect` instead of a node, and clients at its --listen address need no API key.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			isClient, err := installsConnect(cmd, connectService().Installed())
			if err != nil {
				return err
			}
			if isClient {
				return installConnect(cmd, connection, config.ListenAddress(flags.API.Listen, ollamaPort))
			}

			if cmd.Flags().Changed("always-on") {
				flags.Node.AlwaysOn = strconv.FormatBool(alwaysOn)
			}
			return install(cmd, token, flags)
		},
	}

	cmd.Flags().StringVar(&token, "join", "",
		"join a cluster with a `TOKEN` from 'ollamamax token create' on one of its nodes; - reads it from standard input")
	cmd.Flags().StringVar(&flags.API.Listen, "listen", "",
		"`HOST:PORT` of the API; :11435 exposes it on the network and requires API keys (default: 127.0.0.1:11435)")
	cmd.Flags().BoolVar(&alwaysOn, "always-on", false,
		"this machine stays on, so it keeps the quorum and replicas while the others sleep; saved as node.always_on")
	cmd.Flags().Bool(userFlag, false,
		"on Windows, install for the current user; =false installs the service (default: keep the kind, or else by your rights)")
	addTakePortFlag(cmd, "take over Ollama's port 11434, so that no client needs a change; =false gives it back; "+
		"=0.0.0.0 exposes it if you have moved Ollama yourself")
	addReplicateFlag(cmd)
	engineFlags(cmd, &flags)
	installConnectFlags(cmd, &connection)
	return cmd
}

// installation is one run of `install` for a node.
type installation struct {
	cmd      *cobra.Command
	token    string // of the cluster to join, or ""
	user     service.InstallingUser
	service  service.Service
	old      oldService
	ask      questions
	isFirst  bool   // the service was not installed before
	moveBack string // the step that --take-port=false leaves to the user, or ""

	// The method plan sets these.
	settings   []byte // the text of the configuration file
	cfg        config.Config
	portAction portChange

	hasRepairedApp bool // an interrupted move of Ollama's app was finished or undone
}

// install installs or upgrades the node's service. If token is not "", the node then joins that token's cluster.
func install(cmd *cobra.Command, token string, flags config.Config) error {
	if _, err := cluster.ParseToken(token); token != "" && err != nil {
		return usageError{err}
	}
	desired, err := desiredSettings(flags)
	if err != nil {
		return err
	}
	who, err := service.Installer()
	if err != nil {
		return err
	}

	in := installation{cmd: cmd, token: token, user: who}
	if in.service, err = prepareKind(cmd, who); err != nil {
		return err
	}

	in.old = findOldService(cmd.Context(), in.service)
	in.old.announceRestart()
	defer in.old.withdrawRestart()

	// Ollama gets its port back first, so that --take-port=false works even if the node's settings are broken.
	if returnsPort(cmd) {
		// A second parent would end by itself, but could outlive an uninstallation that follows at once.
		defer func() {
			if !in.service.IsActive() {
				startStoppedNode(in.service)
			}
		}()
		in.moveBack = moveBackStep(cmd.Context(), in.service)
		if err := returnOllamaPort(cmd.Context(), cmd.OutOrStdout(), in.service); err != nil {
			return err
		}
	}

	if err := in.plan(cmd.Context(), desired); err != nil {
		if in.moveBack != "" {
			return fmt.Errorf("%w\nThe service keeps port 11434 until it stops, so correct this and repeat the command first.\n%s",
				err, strings.TrimSuffix(in.moveBack, "\n"))
		}
		return err
	}

	defer fmt.Fprint(cmd.OutOrStdout(), in.moveBack)
	if err := in.apply(cmd.Context()); err != nil {
		return err
	}
	return in.finish(cmd.Context())
}

// ownDataDir returns the data directory of the user's own `ollamamax serve`.
func (in *installation) ownDataDir() string { return filepath.Join(in.user.Home, ".ollamamax") }

// plan asks the user, and checks all that can be checked. It changes nothing on the machine.
// desired has the settings that the flags ask for, by paths such as api.listen.
func (in *installation) plan(ctx context.Context, desired map[string]string) (err error) {
	s := &in.service
	in.isFirst = !s.Installed()
	if in.isFirst || windowOf(ctx) != nil {
		in.ask = questionsAt(in.cmd)
	}
	holdsPorts := mayHoldPorts(ctx, *s)
	if !holdsPorts {
		if apiURL := datadir.LocalAPI(in.ownDataDir()); apiURL != "" && responds(ctx, apiURL) {
			return fmt.Errorf("\"ollamamax serve\" is running on this machine, at %s: stop it, and run this command again. "+
				"The service then takes its place in the cluster", apiURL)
		}
	}

	if err := planTakePort(in.cmd, *s, desired); err != nil {
		return err
	}
	if err := offerExposure(ctx, &in.ask, *s, desired); err != nil {
		return err
	}
	if in.settings, in.cfg, err = serviceSettings(*s, desired); err != nil {
		return err
	}
	if in.portAction, err = choosePortChange(in.cmd, &in.ask, *s, in.cfg); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: nothing was installed")
	}

	if dir := dataDir(*s, in.cfg); dir != s.Data {
		if foreignFile := datadir.Foreign(dir); foreignFile != "" {
			return fmt.Errorf("node.data_dir is %s, but %s there does not belong to OllamaMax: choose a dedicated folder, such as %s",
				dir, foreignFile, filepath.Join(dir, "ollamamax"))
		}
		s.Data = dir
	}

	if err := checkNoOtherNode(ctx, *s, in.cfg); err != nil {
		return err
	}
	if !holdsPorts {
		return withOllamaHostNote(checkStartPortsFree(*s, in.cfg), in.cfg)
	}
	if err := waitUntilIdle(ctx, in.cmd.ErrOrStderr(), *s); err != nil {
		return err
	}
	return withOllamaHostNote(checkNewPortFree(*s, in.cfg), in.cfg)
}

// apply installs and starts the service.
func (in *installation) apply(ctx context.Context) error {
	out := in.cmd.OutOrStdout()
	s := configured(in.service, in.cfg)

	// If the user has run a node with `ollamamax serve` so far, a new service continues as that node. A per-user one needs no copy.
	own := in.ownDataDir()
	hasOwnNode := own != s.Data && member.IsMember(own) && ownedBy(own, in.user.UID)
	if hasOwnNode && !s.Installed() && !s.IsPerUser() {
		if err := takeOverUserNode(out, own, s); err != nil {
			return err
		}
	}
	if s.Mark() == service.Unmarked && member.IsMember(s.Data) {
		fmt.Fprintf(out, "The installation replaces your \"ollamamax serve\", in the same cluster.\n"+keepYourFlags, s.Config)
	}
	if err := markDataDir(s); err != nil {
		return err
	}
	if err := writeSettings(s.Config, in.settings); err != nil {
		return err
	}

	if err := s.CopyProgram(); err != nil {
		return fmt.Errorf("install the service: %w", err)
	}
	// Windows would ask a question of its own if the node listened before it has its rules.
	openFirewall(ctx, out, s, in.cfg)

	// The first announcement may have expired during the wait for running requests.
	in.old.announceRestart()
	if err := activate(ctx, out, s, in.user); err != nil {
		return fmt.Errorf("install the service: %w", err)
	}
	in.old.printReplacement(out)

	if in.portAction != takePort {
		return nil
	}
	return takeOllamaPort(ctx, s)
}

// finish joins the cluster, and tells the user how to go on.
func (in *installation) finish(ctx context.Context) (err error) {
	out := in.cmd.OutOrStdout()
	c, _, err := serviceClient(ctx, in.service)
	if err != nil {
		return err
	}

	var joined bool
	if in.token != "" {
		if joined, err = join(ctx, c, in.token, in.joinConsent()); err != nil {
			return joinFailure(runtime.GOOS, err)
		}
	}

	// The app moves after the join, so that a window which is closed meanwhile does not lose the token. The node may restart for it.
	portErr := in.moveOllamaApp(ctx)
	if ctx.Err() != nil {
		return cmp.Or(portErr, ctx.Err())
	}
	defer func() { err = cmp.Or(err, portErr) }()
	c, apiURL, err := serviceClient(ctx, in.service)
	if err != nil {
		return err
	}

	status, err := in.settledStatus(ctx, c)
	if err != nil {
		return err
	}

	cacheStaysOff := offerCache(in.cmd, status, &in.ask)
	if in.token != "" {
		printMembership(out, status, joined)
	}
	in.printNextSteps(status, apiURL)
	if cacheStaysOff {
		fmt.Fprintf(out, "To keep the KV cache when a model is unloaded, run %s.\n", asAdministrator("ollamamax cache on"))
	}
	if note := doctor.ModelFolderNote(selfIn(status)); note != "" {
		fmt.Fprintln(out, note)
	}

	if len(status.Nodes) > 1 {
		if err := offerSharing(ctx, c, in.joinConsent().ask); err != nil {
			return err
		}
	}

	// A cluster that this node has joined has its users already, so only a node without a token offers an invitation.
	if in.token != "" {
		printMacRemedy(ctx, out, c, selfIn(status))
		return in.endJoin(ctx, c, status, joined)
	}
	if !in.cfg.LoopbackOnly() && isTerminal(out) {
		return inviteInstaller(in.cmd, c, in.user)
	}
	return nil
}

// settledStatus returns the cluster's status. It first gives the node time to find a leader, an Ollama that has just restarted,
// and the files of its models.
func (in *installation) settledStatus(ctx context.Context, c *api.Client) (api.Status, error) {
	ollamaRestarted := in.hasRepairedApp || (in.portAction != leavePort && in.moveBack == "")
	began := time.Now()
	for {
		var status api.Status
		if err := c.Get(ctx, "/api/v1/cluster/status", &status); err != nil {
			return status, err
		}

		self := selfIn(status)
		engine := self.Engine
		lacksEngine := ollamaRestarted && engine != nil && engine.Condition != cluster.EngineReady
		awaitsEngine := lacksEngine && time.Since(began) < engineTimeout
		awaitsLeader := status.Leader == "" && time.Since(began) < leaderTimeout

		// A node that has not listed any files yet looks like one that does not know the folder.
		awaitsFiles := len(self.Blobs) == 0 && doctor.ModelFolderNote(self) != "" && time.Since(began) < folderTimeout
		if !awaitsEngine && !awaitsLeader && !awaitsFiles {
			return status, nil
		}
		periodic.Sleep(ctx, startPollInterval)
	}
}

// selfIn returns the node that has sent a status, or an empty one if it does not list itself.
func selfIn(status api.Status) *cluster.Node {
	for _, n := range status.Nodes {
		if n.ID == status.Self {
			return n
		}
	}
	return &cluster.Node{}
}

// takeOverUserNode moves the membership of the user's own `ollamamax serve`, whose data directory is own, to the service.
func takeOverUserNode(out io.Writer, own string, s service.Service) error {
	kept, err := datadir.TakeOver(own, s.Data)
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "The service replaces your \"ollamamax serve\", in the same cluster. The old data folder is now %s.\n"+
		keepYourFlags, kept, s.Config)
	if models, err := sharedfile.ReadDir(filepath.Join(kept, "models")); err == nil && len(models) > 0 {
		fmt.Fprintf(out, "It contains models. To use them, move its folder \"models\" to %s.\n", s.Data)
	}
	return nil
}

// dataDir returns the data directory of a service with these settings.
func dataDir(s service.Service, cfg config.Config) string {
	if cfg.Node.DataDir == config.Default().Node.DataDir {
		return s.Data
	}
	return cfg.Node.DataDir
}

// configured returns a service with all that its manager has to know of the node's settings.
func configured(s service.Service, cfg config.Config) service.Service {
	s.Data = dataDir(s, cfg)
	s.Suspends = cfg.Sleep.After > 0
	s.Files = datadir.Files()
	s.StopTime = cfg.Node.StopTime()
	s.Version = version
	return s
}

// activate starts or restarts a service whose program is in place. A PATH that cannot be changed only gets a note.
func activate(ctx context.Context, out io.Writer, s service.Service, who service.InstallingUser) error {
	err := s.Activate(ctx, who)
	if errors.Is(err, service.ErrNotOnPath) {
		fmt.Fprintf(out, "Note: %v.\nType %s in place of ollamamax.\n", err, cluster.QuoteProgram(runtime.GOOS, s.Program))
		return nil
	}
	return err
}

// markDataDir marks a folder that `ollamamax serve` uses too as the installation's, unless it has a mark.
func markDataDir(s service.Service) error {
	if s.Mark() != service.Unmarked {
		return nil
	}
	if hasMembershipFile(s.Data) {
		return s.SetMark(service.Adopted)
	}
	return s.SetMark(service.Created)
}

// apiPort returns the port of api.listen, whose form Config.Validate checks.
func apiPort(cfg config.Config) string {
	_, port, _ := net.SplitHostPort(cfg.API.Listen)
	return port
}
