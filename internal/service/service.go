// Package service installs OllamaMax as a service. The system's service manager then starts it with the machine and keeps it running.
//
//   - Linux: a systemd unit with its own user, folder and configuration file.
//   - macOS: a launchd daemon that runs as the user who installed it. On macOS, Ollama is an application of that user, and keeps its
//     models in a folder that nobody else can read.
//   - Windows: either a per-user installation, which starts at login under the account that runs Ollama's app, or a service with its own
//     account. That uses the Ollama of the user who is logged in; ollama.go says what it cannot do.
//
// CopyProgram and Activate install or upgrade a service. Deactivate and RemoveFiles remove what they have made, but no models. Each can be
// repeated if it fails. Package setup decides when they run.
//
// systemd.go, launchd.go, scm.go and per_user.go have the managers. All are built on every system, so that their tests run everywhere.
// connect.go has the service of a machine that is only a client, and port.go takes over Ollama's port. Start reading at Here.
package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/process"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Name is the service's name in the service manager.
const Name = "ollamamax"

// Service is the service of this machine, installed or not.
type Service struct {
	// Program, Config and Data are the paths of the service's program, configuration file and data directory.
	Program, Config, Data string
	// RunDir is the folder where the running service leaves its address and a secret for the user who installed it.
	RunDir string
	// Log is the command that shows the log.
	Log string
	// Restart is the command that restarts the service.
	Restart string
	// Suspends makes Activate give the service on Linux the right to put the machine to sleep. It always gets the right to forbid sleep.
	Suspends bool
	// Files are the names of the service's own files in Data. On Windows, Activate gives it the rights for them.
	Files []string
	// StopTime is the longest that the node takes to stop. On macOS, Activate tells it to launchd, which cannot learn it later.
	StopTime time.Duration
	// Version is the program's version, for the list of installed apps on Windows.
	Version string

	manager   manager
	isConnect bool // it runs `ollamamax connect`, not a node
}

// manager is the service manager of a system.
type manager interface {
	// able returns an error if the service cannot be installed now.
	able(Service) error
	installed(Service) bool
	// install creates or changes the service, and restarts it.
	install(context.Context, Service, InstallingUser) error
	// uninstall stops the service and removes what exists of it.
	uninstall(context.Context, Service) error
}

// InstallingUser is the user who installs the service. Afterwards, this user may use the operators' commands.
type InstallingUser struct {
	Name, Home string
	UID        int // 0 on Windows
}

// Installer returns the user who runs this program. With sudo, it returns the user who typed sudo, not root.
func Installer() (InstallingUser, error) {
	var u *user.User
	var err error
	if id := os.Getenv("SUDO_UID"); id != "" && os.Geteuid() == 0 {
		u, err = user.LookupId(id)
	} else {
		u, err = user.Current()
	}
	if err != nil {
		return InstallingUser{}, fmt.Errorf("look up the current user: %w", err)
	}

	// Windows has no numeric ids, so the UID stays 0 there.
	uid, _ := strconv.Atoi(u.Uid)
	return InstallingUser{Name: u.Username, Home: u.HomeDir, UID: uid}, nil
}

// Here returns the service of this machine. home is the home directory of the installer; macOS and Windows need it.
// On Windows, it returns the kind that is installed. If there is none, it returns the per-user kind, unless this process is elevated.
func Here(home string) Service {
	if runtime.GOOS == "windows" {
		return chooseKind(ForUser(home), ForMachine(), elevated())
	}
	return forSystem(runtime.GOOS, home)
}

func forSystem(system, home string) Service {
	switch system {
	case "windows":
		return ForMachine()
	case "darwin":
		return launchdService(home)
	}
	return systemdService()
}

// Installed reports whether the service manager has the service.
func (s Service) Installed() bool { return s.manager.installed(s) }

// CheckInstallable returns an error if this user cannot install the service on this machine. The error says what to do.
func (s Service) CheckInstallable() error { return s.manager.able(s) }

// RunsAs returns the user of the installed service. who is the user who installed it.
func (s Service) RunsAs(who InstallingUser) (InstallingUser, error) {
	switch s.manager.(type) {
	case launchd, perUser:
		return who, nil
	case scm:
		return InstallingUser{Name: account}, nil
	}

	u, err := user.Lookup(Name)
	if err != nil {
		return InstallingUser{}, fmt.Errorf("find the service's user: %w: run `sudo ollamamax install` again", err)
	}
	uid, err := strconv.Atoi(u.Uid)
	return InstallingUser{Name: Name, Home: u.HomeDir, UID: uid}, err
}

// Activate creates or changes the service, and restarts it. It follows CopyProgram. A node's configuration file must exist.
func (s Service) Activate(ctx context.Context, who InstallingUser) error {
	// The replaced program has ended only after the restart.
	defer s.discardOldPrograms()
	return s.manager.install(ctx, s, who)
}

// Deactivate stops the service, and removes it from its manager and from the PATH. All files stay.
func (s Service) Deactivate(ctx context.Context) error { return s.manager.uninstall(ctx, s) }

// RemoveFiles follows Deactivate. From the data directory, it removes only the files with these names, and reports whether others remain
// there. The program goes last, so that it can repeat a removal that has failed.
func (s Service) RemoveFiles(names []string) (stays bool, err error) {
	// A file that cannot be deleted keeps those after it, so that a node never has its membership without its identity.
	for _, name := range names {
		if err := sharedfile.RemoveAll(filepath.Join(s.Data, name)); err != nil {
			return false, err
		}
	}

	var errs []error
	if m, is := s.manager.(perUser); is {
		errs = append(errs, removeIfThere(filepath.Join(m.folder, markFile)), removeFromApps())
	}
	errs = append(errs, s.removeProgram())

	left, err := sharedfile.ReadDir(s.Data)
	if err == nil && len(left) == 0 {
		err = sharedfile.Remove(s.Data)
	}
	if !errors.Is(err, os.ErrNotExist) {
		errs = append(errs, err)
	}
	return len(left) > 0, errors.Join(errs...)
}

func removeIfThere(path string) error {
	if err := sharedfile.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// run runs a command of the system. If the command fails, the error has its output.
func run(ctx context.Context, name string, args ...string) error {
	return runWithin(ctx, commandTimeout, name, args...)
}

func runWithin(ctx context.Context, limit time.Duration, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	text, err := bounded.CombinedOutput(process.Background(exec.CommandContext(ctx, name, args...)))
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(text)))
	}
	return nil
}

// commandTimeout limits a command that does not wait for the service to stop.
const commandTimeout = 2 * time.Minute
