package service

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/kardianos/service"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// account is the service's own account. Windows creates it, and it needs no password.
const account = `NT SERVICE\` + Name

// These are arguments of icacls. Accounts are given by their SIDs, which are the same in every language of Windows.
const (
	sidSystem         = "*S-1-5-18"
	sidAdministrators = "*S-1-5-32-544"
	sidCreatorOwner   = "*S-1-3-0" // the owner of each file

	fullControlInherited = ":(OI)(CI)F" // applies to a folder and all that it contains
)

// scm is the service control manager of Windows. folder is the service's folder in ProgramData.
type scm struct{ folder string }

func scmService(programs, data string) Service {
	folder := filepath.Join(data, "OllamaMax")
	return Service{
		Program: filepath.Join(programs, "OllamaMax", "ollamamax.exe"),
		Config:  filepath.Join(folder, "config.yaml"),
		Data:    filepath.Join(folder, "data"),
		RunDir:  filepath.Join(folder, "data", "run"),
		Log:     "Get-WinEvent -ProviderName " + Name + " -MaxEvents 100",
		Restart: cluster.RestartService("windows"),
		manager: scm{folder: folder},
	}
}

// service returns a handle for the Windows service. p may be nil unless the handle is used to run the service.
func (scm) service(s Service, p service.Interface) (service.Service, error) {
	title := "OllamaMax"
	if s.isConnect {
		title += " Connect"
	}

	return service.New(p, &service.Config{
		Name:        s.name(),
		DisplayName: title,
		Description: "All your Ollamas, one address",
		Executable:  s.Program,
		Arguments:   []string{s.command(), "--service"},
		UserName:    `NT SERVICE\` + s.name(),
		Option:      service.KeyValue{"OnFailure": "restart", "OnFailureDelayDuration": "3s"},
	})
}

func (m scm) able(Service) error {
	if !elevated() {
		return errors.New("only an administrator can do this: open the terminal with 'Run as administrator'")
	}
	return nil
}

func (m scm) installed(s Service) bool {
	handle, err := m.service(s, nil)
	if err != nil {
		return false
	}
	_, err = handle.Status()
	return !errors.Is(err, service.ErrNotInstalled)
}

func (m scm) install(ctx context.Context, s Service, who InstallingUser) error {
	handle, err := m.service(s, nil)
	if err != nil {
		return err
	}

	if m.installed(s) {
		// Stop fails if the service is not running.
		_ = handle.Stop()
	} else if err := handle.Install(); err != nil {
		return err
	}

	if s.isConnect {
		return m.start(ctx, s, handle, m.connectRights())
	}

	if err := errors.Join(os.MkdirAll(s.RunDir, 0o700), os.MkdirAll(s.Data, 0o700)); err != nil {
		return err
	}
	programs := strings.Join(findOllama("windows", ollamaHome(who)).programs, ";")
	if err := os.WriteFile(m.pathFile(), []byte(programs), 0o600); err != nil {
		return err
	}
	return m.start(ctx, s, handle, m.rights(s, who))
}

// start runs the commands that set the service's rights, and starts it.
func (scm) start(ctx context.Context, s Service, handle service.Service, rights [][]string) error {
	for _, args := range rights {
		if err := run(ctx, args[0], args[1:]...); err != nil {
			return err
		}
	}
	machinesStartMenu.add(s.Program)
	return errors.Join(handle.Start(), setOnPath(filepath.Dir(s.Program), true))
}

// pathFile has the folders that the service adds to its PATH: those of the installer's Ollama and llama.cpp.
func (m scm) pathFile() string { return filepath.Join(m.folder, "path.txt") }

// extendPath adds the folders of pathFile to the PATH of this process. They come last, so that they replace no program of the system.
func (m scm) extendPath() {
	// An earlier version did not write this file.
	const maxPathFile = 32 << 10
	programs, _ := bounded.ReadFile(m.pathFile(), maxPathFile)
	if len(programs) == 0 {
		return
	}

	// Setenv fails only if the file is damaged. The node then reports which program it misses.
	_ = os.Setenv("PATH", os.Getenv("PATH")+";"+string(programs))
}

// rights returns commands that let only the service and administrators use the service's folder, whoever created the folder.
func (m scm) rights(s Service, who InstallingUser) [][]string {
	commands := [][]string{
		{"icacls", m.folder, "/setowner", sidAdministrators, "/T"},
		{"icacls", m.folder, "/reset", "/T"},
		m.restrictTo(account),
		{"icacls", s.RunDir, "/grant", who.Name + ":(OI)(CI)R"},
	}
	if s.Data == filepath.Dir(s.RunDir) {
		return commands
	}

	// A custom data directory needs its own grant, which also covers what the service creates there. The node restricts access to its own
	// files when it starts.
	grant := []string{"icacls", s.Data, "/grant", account + fullControlInherited}
	if _, err := os.Lstat(filepath.Join(s.Data, "models")); err == nil {
		// The models may be a user's, so they must not inherit the service's grant. Each file's owner gets the rights instead.
		grant = []string{"icacls", s.Data, "/grant", account + ":F", sidCreatorOwner + ":(OI)(CI)(IO)F"}
	}
	commands = append(commands, grant)

	for _, name := range s.Files {
		if _, err := os.Lstat(filepath.Join(s.Data, name)); err == nil {
			commands = append(commands, []string{"icacls", filepath.Join(s.Data, name), "/grant", account + ":F", "/T"})
		}
	}
	return commands
}

// connectRights is the counterpart of rights for the connect service. Its files contain an API key, so the folder is restricted before they
// inherit its permissions.
func (m scm) connectRights() [][]string {
	return [][]string{
		{"icacls", m.folder, "/setowner", sidAdministrators, "/T"},
		m.restrictTo(`NT SERVICE\` + connectName),
		{"icacls", filepath.Join(m.folder, "*"), "/reset", "/T"},
	}
}

// restrictTo returns the command that replaces the inherited permissions of the service's folder with full control for the system,
// the administrators and one account.
func (m scm) restrictTo(serviceAccount string) []string {
	return []string{
		"icacls", m.folder, "/inheritance:r", "/grant:r",
		sidSystem + fullControlInherited, sidAdministrators + fullControlInherited, serviceAccount + fullControlInherited,
	}
}

func (m scm) uninstall(_ context.Context, s Service) error {
	handle, err := m.service(s, nil)
	if err != nil {
		return err
	}

	// Stop fails if the service is not running.
	_ = handle.Stop()

	machinesStartMenu.remove()
	err = errors.Join(setOnPath(filepath.Dir(s.Program), false), removeIfThere(m.pathFile()))
	if !m.installed(s) {
		return err
	}
	return errors.Join(err, handle.Uninstall())
}

// Run runs serve as a service. On Windows, the service manager stops it; elsewhere, ctx does.
func (s Service) Run(ctx context.Context, serve func(context.Context) error) error {
	if runtime.GOOS != "windows" {
		return serve(ctx)
	}
	if !s.isConnect {
		scm{folder: filepath.Dir(s.Config)}.extendPath()
	}

	// Windows also sends a signal to services when a user logs off. Ignore it: only the service manager may stop this service.
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	p := &program{stop: stop, report: reportStopping, ended: make(chan struct{})}
	p.serve = func() {
		defer close(p.ended)
		if err := serve(ctx); err != nil {
			_, _ = s.Output().Write([]byte(err.Error()))
			// The service manager restarts a program that has failed.
			os.Exit(1)
		}
	}

	handle, err := scm{}.service(s, p)
	if err != nil {
		return err
	}
	return handle.Run()
}

// program receives the start and stop commands of the service manager.
type program struct {
	serve, stop func()
	report      func(checkpoint uint32, waitHint time.Duration)
	ended       chan struct{}
}

func (p *program) Start(service.Service) error {
	go p.serve()
	return nil
}

// Stop reports progress until the node has ended. Otherwise `net stop` and the Services window would take a long stop for a hang.
func (p *program) Stop(service.Service) error {
	const (
		reportEvery = time.Second
		waitHint    = 10 * time.Second
	)
	p.stop()

	for checkpoint := uint32(1); ; checkpoint++ {
		select {
		case <-p.ended:
			return nil
		case <-time.After(reportEvery):
			p.report(checkpoint, waitHint)
		}
	}
}

// Output returns the writer for the log of the running service.
func (s Service) Output() io.Writer {
	if runtime.GOOS != "windows" {
		return os.Stderr
	}

	handle, err := scm{}.service(s, nil)
	if err != nil {
		return os.Stderr
	}
	log, err := handle.SystemLogger(nil)
	if err != nil {
		return os.Stderr
	}
	return eventLog{log}
}

// eventLog writes to the event log of Windows.
type eventLog struct{ service.Logger }

func (l eventLog) Write(line []byte) (int, error) {
	return len(line), l.Info(strings.TrimSpace(string(line)))
}
