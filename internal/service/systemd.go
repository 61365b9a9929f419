package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/process"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

const (
	// unitHead begins a unit file that Activate has made.
	unitHead = `# Made by "ollamamax install", `
	// accountComment is the comment of a user account that Activate has made.
	accountComment = "made by ollamamax install"
)

// systemd is the service manager of Linux.
type systemd struct{}

func unitFile(s Service) string { return "/etc/systemd/system/" + s.name() + ".service" }

func systemdService() Service {
	// If a package has installed the program, the service uses that file, because the package will upgrade it.
	program := "/usr/local/bin/ollamamax"
	if running, err := os.Executable(); err == nil && running == "/usr/bin/ollamamax" {
		program = running
	}

	return Service{
		Program: program,
		Config:  "/etc/ollamamax/config.yaml",
		Data:    "/var/lib/ollamamax",
		RunDir:  "/run/ollamamax/operator",
		Log:     "journalctl -u ollamamax",
		Restart: cluster.RestartService("linux"),
		manager: systemd{},
	}
}

func (systemd) able(s Service) error {
	// The installation needs useradd, which is in one of these folders, and root's PATH may lack them.
	if err := os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin"); err != nil {
		return err
	}

	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return errors.New("this machine has no systemd: configure its service manager to run `ollamamax serve`, " +
			"or `ollamamax connect` on a client")
	}
	if os.Geteuid() != 0 {
		return errors.New("only root can do this: repeat the command with sudo")
	}

	// Keeping the owner as it is shows whether the file system is read-only.
	unitDir := filepath.Dir(unitFile(s))
	if err := os.Chown(unitDir, -1, -1); errors.Is(err, syscall.EROFS) {
		return errors.New(unitDir + " is read-only, as on NixOS: add a service that runs `ollamamax serve` to your system's configuration")
	}

	defaults := systemdService()
	if info, err := os.Lstat(defaults.Data); err == nil && info.Mode()&os.ModeSymlink != 0 && !s.isConnect {
		return fmt.Errorf("%s is a symbolic link, which systemd does not follow: "+
			"remove the link, and set node.data_dir to the folder in %s", defaults.Data, defaults.Config)
	}
	if text, err := sharedfile.ReadFile(unitFile(s)); err == nil && !strings.HasPrefix(string(text), unitHead) {
		return fmt.Errorf("%s was not created by `ollamamax install`: stop that service, and rename the file", unitFile(s))
	}
	return nil
}

func (systemd) installed(s Service) bool {
	text, err := sharedfile.ReadFile(unitFile(s))
	return err == nil && strings.HasPrefix(string(text), unitHead)
}

func (m systemd) install(ctx context.Context, s Service, who InstallingUser) error {
	hasAccount := process.Background(exec.Command("id", s.name())).Run() == nil
	if !hasAccount {
		err := run(ctx, "useradd", "--system", "--user-group", "--home-dir", s.Data, "--no-create-home", "--shell", "/usr/sbin/nologin",
			"--comment", accountComment, s.name())
		if err != nil {
			return err
		}
	}

	if err := os.MkdirAll(s.Data, 0o700); err != nil {
		return err
	}
	if err := run(ctx, "chown", "-R", s.name()+":"+s.name(), s.Data); err != nil {
		return err
	}
	if s.isConnect {
		return m.start(ctx, s, connectUnit(s))
	}

	// The members of the group ollama can read Ollama's models.
	hasOllamaGroup := process.Background(exec.Command("getent", "group", "ollama")).Run() == nil
	if hasOllamaGroup {
		if err := run(ctx, "usermod", "-aG", "ollama", Name); err != nil {
			return err
		}
	}
	if err := run(ctx, "chgrp", Name, s.Config); err != nil {
		return err
	}

	// The user who first installed the service keeps the rights, whoever upgrades it.
	if old, err := sharedfile.ReadFile(unitFile(s)); err == nil {
		if uid := installedBy.FindSubmatch(old); uid != nil {
			who.UID, _ = strconv.Atoi(string(uid[1]))
		}
	}

	if err := allowSleep(ruleFile, s); err != nil {
		return fmt.Errorf("set the service's sleep permissions: %w", err)
	}

	// The proxy comes first, so that it serves the port while the node restarts. The node is upgraded even if that fails.
	portErr := s.upgradeOllamaPort(ctx)
	return errors.Join(portErr, m.start(ctx, s, unit(s, who)))
}

// start writes the unit file, and enables and restarts the service.
func (systemd) start(ctx context.Context, s Service, content string) error {
	// A unit file that a power cut has left empty would count as somebody else's, and no command could be repeated.
	if err := atomicfile.WriteShared(unitFile(s), []byte(content)); err != nil {
		return err
	}

	for _, args := range [][]string{{"daemon-reload"}, {"enable", "--quiet", s.name()}} {
		if err := run(ctx, "systemctl", args...); err != nil {
			return err
		}
	}
	return runWithin(ctx, stopTimeout, "systemctl", "restart", s.name())
}

// installedBy finds the id of the user who first installed the service, in the unit file.
var installedBy = regexp.MustCompile(`(?m)^ExecStartPre=.* -o (\d+) `)

// unit returns the systemd unit. The service restarts until it can listen, because the machine may get its network addresses later.
func unit(s Service, who InstallingUser) string {
	// The installing user gets access to RunDir, unless that user is root, who can read everything.
	share := ""
	if who.UID != 0 {
		share = "# Only the user who installed the service can read the secret in this folder. The CLI needs it for admin commands.\n" +
			fmt.Sprintf("ExecStartPre=+/usr/bin/install -d -o %d -g %s -m 0570 %s\n", who.UID, Name, s.RunDir)
	}

	return unitHead + `which replaces this file. Settings are in ` + s.Config + `.
[Unit]
Description=OllamaMax: all your Ollamas, one address
After=network.target ollama.service
StartLimitIntervalSec=0

[Service]
` + share + `# If OllamaMax has Ollama's port, that port opens again, however it was stopped.
ExecStartPre=-+/bin/sh -c '` + reopenPort + `'
ExecStart=` + s.Program + ` serve --service
ExecReload=/bin/kill -HUP $MAINPID
User=` + Name + `
StateDirectory=` + Name + `
StateDirectoryMode=0700
RuntimeDirectory=` + Name + `
Restart=always
RestartSec=3
# Gives responses in progress time to finish. The node asks for more if node.stop_delay and node.stop_grace need it.
TimeoutStopSec=60
NotifyAccess=main
KillMode=mixed
LimitNOFILE=65536
NoNewPrivileges=yes
ProtectSystem=full
PrivateTmp=yes

[Install]
WantedBy=multi-user.target
`
}

func (m systemd) uninstall(ctx context.Context, s Service) error {
	if m.installed(s) {
		if err := runWithin(ctx, stopTimeout, "systemctl", "disable", "--quiet", "--now", s.name()); err != nil {
			return err
		}
		if err := errors.Join(sharedfile.Remove(unitFile(s)), run(ctx, "systemctl", "daemon-reload")); err != nil {
			return err
		}
	}

	if !s.isConnect {
		if err := removeRule(ruleFile); err != nil {
			return err
		}
	}

	// An account that a user or a package has made is kept.
	if account, _ := process.Background(exec.Command("getent", "passwd", s.name())).Output(); strings.Contains(string(account), accountComment) {
		return run(ctx, "userdel", s.name())
	}
	return nil
}
