package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/service"
)

const (
	startTimeout  = 2 * time.Minute  // for the service to start
	portTimeout   = time.Minute      // for Ollama or the node to open a port
	engineTimeout = 15 * time.Second // for the service to find an Ollama that has restarted
	leaderTimeout = 5 * time.Second  // for an election after the service has restarted
	folderTimeout = 5 * time.Second  // for the service to look into Ollama's model folder

	// idleTimeout is for running responses to end, before the service restarts. Unlike a stopping node, it accepts requests meanwhile.
	idleTimeout = config.DefaultStopGrace

	clientTimeout = 30 * time.Second // for a response of the node

	startPollInterval = 200 * time.Millisecond // between two checks whether a service or an engine has started
)

// keepYourFlags follows the news that an installation replaces `ollamamax serve`. Its argument is the configuration file.
const keepYourFlags = "If you passed flags to that command, add the same settings to %s.\n"

// AsAdministrator says how to run a command that changes this machine's installation. A per-user installation needs no administrator.
func (h Host) AsAdministrator(command string) string {
	return cluster.AsInstaller(h.System, h.Services.Node().IsPerUser(), command)
}

// installation is one run of `install` for a node.
type installation struct {
	*job
	service  service.Service
	old      oldService
	ask      User   // for the questions that only a first installation or a double click asks
	moveBack string // the step that --take-port=false leaves to the user, or ""

	// The method plan sets these.
	settings         []byte // the text of the configuration file
	cfg              config.Config
	portAction       portChange
	opensModelFolder bool

	hasRepairedApp bool // an interrupted move of Ollama's app was finished or undone
}

// Install installs or upgrades the service that the request names. If that is of the other kind than the installed one, it first does
// what ChangeKind does.
func Install(ctx context.Context, host Host, user User, commands Commands, request Request) error {
	j := &job{Host: host, User: user, commands: commands, request: request}
	if request.IsClient {
		return j.alone(ctx, j.installConnect)
	}
	return j.alone(ctx, j.install)
}

// install installs or upgrades the node's service. With a token, the node then joins that token's cluster.
func (j *job) install(ctx context.Context) error {
	desired, err := desiredSettings(j.request.Settings)
	if err != nil {
		return err
	}

	in := installation{job: j, ask: unasked{j.User}}
	if in.service, err = j.prepareKind(ctx); err != nil {
		return err
	}

	in.old = j.findOldService(ctx, in.service)
	j.announceRestart(in.old.dataDir)
	defer j.withdrawRestart(in.old.dataDir)

	// Ollama gets its port back first, so that --take-port=false works even if the node's settings are broken.
	if j.request.TakePort == "false" {
		defer j.startStoppedNode(in.service)
		in.moveBack = j.moveBackStep(ctx, in.service)
		if err := j.returnOllamaPort(ctx, in.service); err != nil {
			return err
		}
	}

	if err := in.plan(ctx, desired); err != nil {
		if in.moveBack != "" {
			return fmt.Errorf("%w\nThe service keeps port 11434 until it stops, so correct this and repeat the command first.\n%s",
				err, strings.TrimSuffix(in.moveBack, "\n"))
		}
		return err
	}

	defer j.Say("%s", in.moveBack)
	if err := in.apply(ctx); err != nil {
		return err
	}
	return in.finish(ctx)
}

// ownDataDir returns the data directory of the user's own `ollamamax serve`.
func (in *installation) ownDataDir() string { return filepath.Join(in.Account.Home, ".ollamamax") }

// plan asks the user, and checks all that can be checked. It changes nothing on the machine.
// desired has the settings that the flags ask for, by paths such as api.listen.
func (in *installation) plan(ctx context.Context, desired map[string]string) (err error) {
	s := &in.service
	if !in.Services.Installed(*s) || in.request.Screen == Window {
		in.ask = in.User
	}
	holdsPorts := in.mayHoldPorts(ctx, *s)
	if !holdsPorts {
		if apiURL := datadir.LocalAPI(in.ownDataDir()); apiURL != "" && in.responds(ctx, apiURL) {
			return fmt.Errorf("\"ollamamax serve\" is running on this machine, at %s: stop it, and run this command again. "+
				"The service then takes its place in the cluster", apiURL)
		}
	}

	if err := in.planTakePort(ctx, *s, desired); err != nil {
		return err
	}
	if err := in.offerExposure(ctx, in.ask, *s, desired); err != nil {
		return err
	}
	if in.settings, in.cfg, err = serviceSettings(*s, desired); err != nil {
		return err
	}
	if in.portAction, err = in.choosePortChange(ctx, in.askAboutPort(), *s, in.cfg); err != nil {
		return err
	}
	in.opensModelFolder = in.offerModelFolder(ctx, in.ask, in.cfg)
	if ctx.Err() != nil {
		return errors.New("interrupted: nothing was installed")
	}

	if dir := DataDir(*s, in.cfg); dir != s.Data {
		if foreignFile := datadir.Foreign(dir); foreignFile != "" {
			return fmt.Errorf("node.data_dir is %s, but %s there does not belong to OllamaMax: choose a dedicated folder, such as %s",
				dir, foreignFile, filepath.Join(dir, "ollamamax"))
		}
		s.Data = dir
	}

	if err := in.checkNoOtherNode(ctx, *s, in.cfg); err != nil {
		return err
	}
	if !holdsPorts {
		return in.commands.ExplainBusyPort(in.checkStartPortsFree(*s, in.cfg), in.cfg)
	}
	if err := in.waitUntilIdle(ctx, *s); err != nil {
		return err
	}
	return in.commands.ExplainBusyPort(in.checkNewPortFree(*s, in.cfg), in.cfg)
}

// apply installs and starts the service.
func (in *installation) apply(ctx context.Context) error {
	s := in.Configured(in.service, in.cfg)
	if err := in.abandonRemoval(s); err != nil {
		return fmt.Errorf("remove what an interrupted uninstall has left: %w", err)
	}

	// If the user has run a node with `ollamamax serve` so far, a new service continues as that node. A per-user one needs no copy.
	own := in.ownDataDir()
	hasOwnNode := own != s.Data && member.IsMember(own) && ownedBy(own, in.Account.UID)
	if hasOwnNode && !in.Services.Installed(s) && !s.IsPerUser() {
		if err := in.takeOverUserNode(own, s); err != nil {
			return err
		}
	}
	if s.Mark() == service.Unmarked && member.IsMember(s.Data) {
		in.Say("The installation replaces your \"ollamamax serve\", in the same cluster.\n"+keepYourFlags, s.Config)
	}
	if err := in.saveDecisions(s); err != nil {
		return err
	}

	if err := in.Services.CopyProgram(s); err != nil {
		return fmt.Errorf("install the service: %w", err)
	}
	// Windows would ask a question of its own if the node listened before it has its rules.
	in.openFirewall(ctx, s, in.cfg)

	// The first announcement may have expired during the wait for running requests.
	in.announceRestart(in.old.dataDir)
	if err := in.activate(ctx, s); err != nil {
		return fmt.Errorf("install the service: %w", err)
	}
	in.Say("%s", in.old.replacementText(in.Version))

	if in.portAction != takePort {
		return nil
	}
	return in.takeOllamaPort(ctx, s)
}

// saveDecisions saves what plan has decided. It comes before the service counts as installed, because from then on nobody is asked again.
func (in *installation) saveDecisions(s service.Service) error {
	if err := in.markDataDir(s); err != nil {
		return err
	}
	if err := in.writeSettings(s.Config, in.settings); err != nil {
		return err
	}
	if err := in.recordPortAnswer(); err != nil {
		return err
	}
	if !in.opensModelFolder {
		return nil
	}
	return in.openModelFolder(s)
}

// finish joins the cluster, and tells the user how to go on.
func (in *installation) finish(ctx context.Context) (err error) {
	c, _, err := in.ServiceClient(ctx, in.service)
	if err != nil {
		return err
	}

	var joined bool
	if in.request.JoinToken != "" {
		if joined, err = in.join(ctx, c); err != nil {
			return JoinFailure(in.System, err)
		}
	}

	// The app moves after the join, so that a window which is closed meanwhile does not lose the token. The node may restart for it.
	portErr := in.moveOllamaApp(ctx)
	if ctx.Err() != nil {
		return cmp.Or(portErr, ctx.Err())
	}
	defer func() { err = cmp.Or(err, portErr) }()
	c, apiURL, err := in.ServiceClient(ctx, in.service)
	if err != nil {
		return err
	}
	if err := in.endPortChange(ctx); err != nil {
		return err
	}

	status, err := in.settledStatus(ctx, c)
	if err != nil {
		return err
	}

	if in.request.JoinToken != "" {
		in.Say("%s", MembershipText(status, joined))
	}
	in.printNextSteps(ctx, status, apiURL)
	in.Say("%s", doctor.ModelFolderNote(SelfIn(status)))
	in.Say("%s", doctor.OutdatedOllamaNote(SelfIn(status)))

	if len(status.Nodes) > 1 && in.request.Screen != Window {
		if err := OfferSharing(ctx, c, in.User); err != nil {
			return err
		}
	}

	// A cluster that this node has joined has its users already, so only a node without a token offers an invitation.
	if in.request.JoinToken != "" {
		in.printMacRemedy(ctx, c, SelfIn(status))
		return in.commands.OfferFailover(ctx, c, status, joined)
	}
	if !in.cfg.LoopbackOnly() && in.request.Screen != Script {
		return in.inviteInstaller(ctx, c)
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

		self := SelfIn(status)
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

// SelfIn returns the node that has sent a status, or an empty one if it does not list itself.
func SelfIn(status api.Status) *cluster.Node {
	for _, n := range status.Nodes {
		if n.ID == status.Self {
			return n
		}
	}
	return &cluster.Node{}
}

// takeOverUserNode moves the membership of the user's own `ollamamax serve`, whose data directory is own, to the service.
func (j *job) takeOverUserNode(own string, s service.Service) error {
	kept, err := j.Disk.TakeOverNode(own, s.Data)
	if err != nil {
		return err
	}

	j.Say("The service replaces your \"ollamamax serve\", in the same cluster. The old data folder is now %s.\n"+
		keepYourFlags, kept, s.Config)
	if models, err := sharedfile.ReadDir(filepath.Join(kept, "models")); err == nil && len(models) > 0 {
		j.Say("It contains models. To use them, move its folder \"models\" to %s.\n", s.Data)
	}
	return nil
}

// DataDir returns the data directory of a service with these settings.
func DataDir(s service.Service, cfg config.Config) string {
	if cfg.Node.DataDir == config.Default().Node.DataDir {
		return s.Data
	}
	return cfg.Node.DataDir
}

// Configured returns a service with all that its manager has to know of the node's settings.
func (h Host) Configured(s service.Service, cfg config.Config) service.Service {
	s.Data = DataDir(s, cfg)
	s.Suspends = cfg.Sleep.After > 0
	s.Files = datadir.Files()
	s.StopTime = cfg.Node.StopTime()
	s.Version = h.Version
	return s
}

// activate starts or restarts a service whose program is in place. A PATH that cannot be changed only gets a note.
func (j *job) activate(ctx context.Context, s service.Service) error {
	err := j.Services.Activate(ctx, s, j.Account)
	if errors.Is(err, service.ErrNotOnPath) {
		j.Say("Note: %v.\nType %s in place of ollamamax.\n", err, cluster.QuoteProgram(j.System, s.Program))
		return nil
	}
	return err
}

// markDataDir marks a folder that `ollamamax serve` uses too as the installation's, unless it has a mark.
func (h Host) markDataDir(s service.Service) error {
	if s.Mark() != service.Unmarked {
		return nil
	}
	if hasMembershipFile(s.Data) {
		return h.Disk.SetMark(s, service.Adopted)
	}
	return h.Disk.SetMark(s, service.Created)
}

// APIPort returns the port of api.listen, whose form Config.Validate checks.
func APIPort(cfg config.Config) string {
	_, port, _ := net.SplitHostPort(cfg.API.Listen)
	return port
}
