package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/service"
)

// On Windows, a node is installed either for one user or as the machine's service. `install --user` and `install --user=false` choose
// the kind, and move an installed node to it.

// ChangeKind moves a node on Windows to the kind of installation that the request names, with its identity, data and settings. It also
// finishes or reverses a change that was interrupted. It does nothing if the other kind is not installed.
func ChangeKind(ctx context.Context, host Host, user User, request Request) error {
	j := &job{Host: host, User: user, request: request}
	return j.alone(ctx, func(ctx context.Context) error {
		_, err := j.prepareKind(ctx)
		return err
	})
}

// prepareKind returns the service that install is to make or upgrade. If the other kind is installed, it first moves that node.
func (j *job) prepareKind(ctx context.Context) (service.Service, error) {
	current := j.Services.Node()
	if j.System != "windows" {
		return current, j.Services.CheckInstallable(current)
	}

	isPerUser := j.request.Kind == PerUser
	unfinished, wasInterrupted := service.UnfinishedChange(j.Account.Home)
	if j.request.Kind == SameKind {
		isPerUser = current.IsPerUser()
		if wasInterrupted {
			isPerUser = unfinished.IsPerUser()
		}
	}
	change := kindChange{job: j, from: j.Services.ForMachine(), to: j.Services.ForUser()}
	if !isPerUser {
		change = change.reversed()
	}

	// If both kinds are installed, another user has added the service. Those are two nodes, so nothing moves.
	isMarked := change.from.IsPerUser() && change.from.Mark() != service.Unmarked
	hasOtherKind := j.Services.Installed(change.from) || isMarked
	if wasInterrupted || hasOtherKind && !j.Services.Installed(change.to) {
		return change.to, change.run(ctx)
	}
	return change.to, errors.Join(j.Services.CheckInstallable(change.to), j.Services.CheckSoleNode(change.to))
}

// kindFlag returns the flag that chooses a service's kind.
func kindFlag(s service.Service) string {
	if s.IsPerUser() {
		return "--user"
	}
	return "--user=false"
}

// kindChange moves a node from one kind of installation to the other. Any of its steps may be the last: the change can then be repeated,
// or reversed.
type kindChange struct {
	*job
	from, to service.Service
}

func (c kindChange) reversed() kindChange {
	c.from, c.to = c.to, c.from
	return c
}

// run makes the change. If the node does not start as the new kind, it goes back to the old one.
func (c kindChange) run(ctx context.Context) error {
	cfg, err := c.check()
	if err != nil {
		return err
	}
	if err := c.waitUntilIdle(ctx, c.from); err != nil {
		return err
	}

	err = c.carrySettings()
	if err == nil {
		err = c.Disk.BeginChange(c.to, c.Account.Home)
	}
	if err != nil {
		return fmt.Errorf("the installation keeps its kind: %w", err)
	}

	err = c.move(ctx, cfg)
	if err == nil {
		c.Say("The node has moved to %s, with its identity, data and settings.\n", DataDir(c.to, cfg))
		return errors.Join(c.cleanUp(ctx, cfg), c.awaitServedPort(ctx, cfg))
	}

	back := c.reversed()
	ctx = context.WithoutCancel(ctx)
	if failure := errors.Join(c.Disk.BeginChange(back.to, c.Account.Home), back.move(ctx, cfg)); failure != nil {
		return fmt.Errorf("change the kind of installation: %w; go back: %w\nNo data is lost: correct that, and run %s", err, failure,
			cluster.AsAdministrator("windows", "ollamamax install"))
	}
	return errors.Join(fmt.Errorf("the installation keeps its kind, and runs as before: %w", err), back.cleanUp(ctx, cfg))
}

// check returns the node's settings, or an error if the change cannot work. It changes nothing.
func (c kindChange) check() (config.Config, error) {
	if c.Services.CheckInstallable(c.Services.ForMachine()) != nil {
		return config.Config{}, fmt.Errorf("only an administrator can move this node between the service and a per-user installation: "+
			"run %s", cluster.AsAdministrator("windows", "ollamamax install "+kindFlag(c.to)))
	}
	if err := c.Services.CheckInstallable(c.Services.ForUser()); err != nil {
		return config.Config{}, errors.New("only a user who is an administrator can change the kind of installation: " +
			"run `ollamamax uninstall`, and install the other kind")
	}

	_, cfg, err := serviceSettings(c.settingsOwner(), nil)
	if err != nil {
		return cfg, fmt.Errorf("nothing was changed: %w", err)
	}

	from := DataDir(c.from, cfg)
	if hasMembershipFile(from) && !member.IsMember(from) {
		return cfg, fmt.Errorf("nothing was changed: the node in %s was removed from its cluster, or is damaged: "+
			"run `ollamamax doctor`", from)
	}
	if err := datadir.CheckMovable(from, DataDir(c.to, cfg)); err != nil {
		return cfg, fmt.Errorf("nothing was changed: %w", err)
	}
	return cfg, nil
}

// settingsOwner returns the kind whose configuration file counts. The old one is gone only at the end of a change.
func (c kindChange) settingsOwner() service.Service {
	if _, err := os.Stat(c.from.Config); err != nil {
		return c.to
	}
	return c.from
}

// carrySettings gives the new kind the old one's configuration file. A different file that is there already gets another name.
func (c kindChange) carrySettings() error {
	text, _, err := serviceSettings(c.settingsOwner(), nil)
	if err != nil {
		return err
	}
	text = withRestartCommand(text, c.from, c.to)

	existing, err := sharedfile.ReadFile(c.to.Config)
	if err == nil && string(existing) != string(text) && !isInitialSettings(c.to, existing) {
		kept := unusedName(c.to.Config + ".before")
		if err := c.Disk.Rename(c.to.Config, kept); err != nil {
			return err
		}
		c.Say("The node keeps its settings. The file that was in their place is now %s.\n", kept)
	}
	return c.writeSettings(c.to.Config, text)
}

// move stops the old kind, moves the node, and returns when it responds as the new kind.
func (c kindChange) move(ctx context.Context, cfg config.Config) error {
	from := DataDir(c.from, cfg)
	to := c.Configured(c.to, cfg)
	if err := c.Services.CopyProgram(to); err != nil {
		return err
	}
	c.openFirewall(ctx, to, cfg)

	// The old kind must not start again once its folder is empty, because it would make a new node there.
	c.announceRestart(from)
	defer c.withdrawRestart(from)
	if err := c.Services.Deactivate(ctx, c.from); err != nil {
		return err
	}

	if err := c.markDataDir(to); err != nil {
		return err
	}
	if err := c.Disk.MoveNode(from, to.Data); err != nil {
		return err
	}
	if err := c.moveOwnModels(from, to.Data, cfg); err != nil {
		return err
	}
	if err := c.Services.ReclaimData(ctx, to, c.Account); err != nil {
		return err
	}

	if err := c.activate(ctx, to); err != nil {
		return err
	}
	_, _, err := c.ServiceClient(ctx, to)
	return err
}

// moveOwnModels moves the models of an Ollama that the node starts itself, unless the new data directory has models already.
func (h Host) moveOwnModels(from, to string, cfg config.Config) error {
	from = filepath.Join(from, "models")
	to = filepath.Join(to, "models")

	hasOwnModels := cfg.Engine.Command != "" && cfg.Engine.ModelsDir == ""
	canMove := exists(from) && !exists(to)
	if !hasOwnModels || !canMove {
		return nil
	}
	return h.Disk.Rename(from, to)
}

// cleanUp removes what is left of the old kind, and ends the change.
func (c kindChange) cleanUp(ctx context.Context, cfg config.Config) error {
	c.closeFirewall(ctx, c.from)

	// A folder that still has a membership belongs to another node, or is the node.data_dir of both kinds.
	var files []string
	if !hasMembershipFile(c.from.Data) && DataDir(c.from, cfg) == c.from.Data {
		files = datadir.Deletable(c.from.Data)
	}
	if err := c.Disk.RemoveAll(c.from.Config); err != nil {
		return fmt.Errorf("remove the old configuration file: %w", err)
	}
	keptFiles, err := c.Services.RemoveFiles(c.from, files)
	if err != nil {
		return fmt.Errorf("the node runs, but its old files are not removed yet: %w: repeat this command", err)
	}

	// This removes the folder only if it is empty.
	_ = sharedfile.Remove(filepath.Dir(c.from.Config))
	if keptFiles {
		c.Say("Other files in %s were kept.\n", c.from.Data)
	}
	return c.Disk.EndChange(c.Account.Home)
}

func hasMembershipFile(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, member.File))
	return !errors.Is(err, os.ErrNotExist)
}

// unusedName returns a path with the lowest number that no file has.
func unusedName(prefix string) string {
	for n := 1; ; n++ {
		path := fmt.Sprintf("%s-%d", prefix, n)
		if !exists(path) {
			return path
		}
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
