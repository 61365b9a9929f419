package service

import (
	"context"
	"errors"
	"html"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// launchd is the service manager of macOS. file is the path of the service's plist.
type launchd struct{ file string }

func launchdService(home string) Service {
	data := filepath.Join(home, ".ollamamax")
	return Service{
		Program: "/usr/local/bin/ollamamax",
		Config:  "/usr/local/etc/ollamamax/config.yaml",
		Data:    data,
		RunDir:  filepath.Join(data, "run"),
		Log:     "tail -n 100 " + cluster.Quote("darwin", launchdLog(home)),
		Restart: cluster.RestartService("darwin"),
		manager: launchd{file: "/Library/LaunchDaemons/" + Name + ".plist"},
	}
}

func launchdLog(home string) string { return filepath.Join(home, "Library/Logs/ollamamax.log") }

func (launchd) able(Service) error {
	if os.Geteuid() != 0 {
		return errors.New("only root can do this: repeat the command with sudo")
	}
	return nil
}

func (m launchd) installed(Service) bool {
	_, err := os.Stat(m.file)
	return err == nil
}

func (m launchd) install(ctx context.Context, s Service, who InstallingUser) error {
	if err := m.chownFiles(ctx, s, who); err != nil {
		return err
	}
	if err := m.stop(ctx, s); err != nil {
		return err
	}

	if err := atomicfile.WriteShared(m.file, []byte(plist(s, who))); err != nil {
		return err
	}

	// A daemon that the user has turned off stays disabled, even after its removal, and bootstrap would fail with "Input/output error".
	if err := run(ctx, "launchctl", "enable", "system/"+s.name()); err != nil {
		return err
	}
	return run(ctx, "launchctl", "bootstrap", "system", m.file)
}

// chownFiles gives the files that root has written to the user as whom the service runs.
func (launchd) chownFiles(ctx context.Context, s Service, who InstallingUser) error {
	if s.isConnect {
		return run(ctx, "chown", "-R", who.Name, s.Data)
	}
	return os.Chown(s.Config, who.UID, -1)
}

// stop stops the service and waits until launchd has unloaded it.
func (launchd) stop(ctx context.Context, s Service) error {
	// The error of bootout says little: it also fails if the service is not loaded, or needs time to stop.
	_ = run(ctx, "launchctl", "bootout", "system/"+s.name())

	// The command print succeeds as long as the service is loaded.
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for run(ctx, "launchctl", "print", "system/"+s.name()) == nil {
		periodic.Sleep(ctx, time.Second/4)
	}

	// The command also fails once the time is up.
	if ctx.Err() != nil {
		return errors.New("the service did not stop: check its log")
	}
	return nil
}

func (m launchd) uninstall(ctx context.Context, s Service) error {
	return errors.Join(m.stop(ctx, s), removeIfThere(m.file))
}

// plist returns the service's configuration for launchd.
//
// Without the ProcessType Interactive, launchd throttles the CPU and I/O of the service and of an engine that it starts.
// There is no NumberOfFiles: launchd.plist(5) says that a daemon's value also becomes the limit of the whole machine,
// and Go raises the limit of its own process anyway.
func plist(s Service, who InstallingUser) string {
	stopTime := max(s.StopTime, usualStopTime)
	text := `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
	<key>Label</key><string>` + s.name() + `</string>
	<key>ProgramArguments</key><array><string>PROGRAM</string><string>` + s.command() + `</string><string>--service</string></array>
	<key>UserName</key><string>PERSON</string>
	<key>EnvironmentVariables</key><dict><key>HOME</key><string>HOMEDIR</string>
		<key>PATH</key><string>/usr/local/bin:/opt/homebrew/bin:/usr/bin:/bin:/usr/sbin:/sbinMOREFOLDERS</string></dict>
	<key>StandardErrorPath</key><string>LOGFILE</string>
	<key>RunAtLoad</key><true/>
	<key>KeepAlive</key><true/>
	<key>ExitTimeOut</key><integer>` + strconv.Itoa(int(stopTime.Seconds())) + `</integer>
	<key>ProcessType</key><string>Interactive</string>
</dict>
</plist>
`

	folders := ""
	for _, folder := range findOllama("darwin", who.Home).programs {
		folders += ":" + folder
	}
	placeholders := strings.NewReplacer(
		"MOREFOLDERS", html.EscapeString(folders),
		"PROGRAM", html.EscapeString(s.Program),
		"PERSON", html.EscapeString(who.Name),
		"HOMEDIR", html.EscapeString(who.Home),
		"LOGFILE", html.EscapeString(launchdLog(who.Home)),
	)
	return placeholders.Replace(text)
}
