package setup

import (
	"context"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/firewall"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/process"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/supervisor"
)

// ThisHost returns the machine that runs this program. If the user's account is unknown, it returns an error, and a Host that can still
// find an installation.
func ThisHost(version string) (Host, error) {
	who, err := service.Installer()
	if err != nil {
		who.Home, _ = os.UserHomeDir()
	}

	return Host{
		System:   runtime.GOOS,
		Version:  version,
		Account:  who,
		Network:  netx.System{},
		Services: theseServices{home: who.Home},
		Parent:   thisParent{},
		Ollama:   thisOllama{},
		Desktop:  thisDesktop{service.UsersDesktop()},
		Firewall: thisFirewall{},
		Disk:     thisDisk{},
	}, err
}

type theseServices struct{ home string }

func (t theseServices) Node() service.Service     { return service.Here(t.home) }
func (t theseServices) Connect() service.Service  { return service.ConnectHere(t.home) }
func (t theseServices) ForUser() service.Service  { return service.ForUser(t.home) }
func (theseServices) ForMachine() service.Service { return service.ForMachine() }

func (theseServices) Installed(s service.Service) bool         { return s.Installed() }
func (theseServices) IsActive(s service.Service) bool          { return s.IsActive() }
func (theseServices) CheckInstallable(s service.Service) error { return s.CheckInstallable() }
func (theseServices) CheckSoleNode(s service.Service) error    { return s.CheckSoleNode() }
func (theseServices) CopyProgram(s service.Service) error      { return s.CopyProgram() }

func (theseServices) ProgramVersion(ctx context.Context, s service.Service) string {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()

	text, err := bounded.CombinedOutput(process.Background(exec.CommandContext(ctx, s.Program, "version")))
	words := strings.Fields(string(text))
	if err != nil || len(words) < 2 || words[0] != "ollamamax" {
		return ""
	}
	return words[1]
}

func (theseServices) ReclaimData(ctx context.Context, s service.Service, who service.InstallingUser) error {
	return s.ReclaimData(ctx, who)
}

func (theseServices) Activate(ctx context.Context, s service.Service, who service.InstallingUser) error {
	return s.Activate(ctx, who)
}

func (theseServices) Deactivate(ctx context.Context, s service.Service) error {
	return s.Deactivate(ctx)
}

func (theseServices) RemoveFiles(s service.Service, names []string) (bool, error) {
	return s.RemoveFiles(names)
}

type thisParent struct{}

func (thisParent) Start(program string) error     { return supervisor.Start(program) }
func (thisParent) Stop(ctx context.Context) error { return supervisor.Stop(ctx) }

func (thisParent) Restart(ctx context.Context, program string) error {
	return supervisor.Restart(ctx, program)
}

type thisOllama struct{}

func (thisOllama) HasDropIn() bool                      { return service.HasOllamaPort() }
func (thisOllama) TakenPort() (service.Port, bool)      { return service.TakenPort() }
func (thisOllama) ReturnPort(ctx context.Context) error { return service.ReturnOllamaPort(ctx) }
func (thisOllama) IsNative(ctx context.Context) bool    { return slotfolder.SeesEngine(ctx) }

func (thisOllama) FindPort(ctx context.Context) (service.Port, error) {
	return service.FindOllamaPort(ctx)
}

func (thisOllama) TakePort(ctx context.Context, s service.Service) error {
	return s.TakeOllamaPort(ctx)
}

func (thisOllama) Engines(ctx context.Context) ([]slotfolder.Engine, bool, error) {
	return slotfolder.Engines(ctx)
}

type thisDesktop struct{ service.Desktop }

func (thisDesktop) Stage() service.AppStage { return service.RecordedAppStage() }

type thisFirewall struct{}

func (thisFirewall) Read(program string) (firewall.State, error) { return firewall.Read(program) }
func (thisFirewall) NeedsConsent() bool                          { return firewall.NeedsConsent() }

// Change makes a change, with one prompt of Windows if this process is not elevated.
func (thisFirewall) Change(ctx context.Context, change firewall.Change) error {
	if !firewall.NeedsConsent() {
		return change.Apply(ctx)
	}

	args := []string{"firewall", "--remove=" + strconv.FormatBool(change.Remove), change.Program}
	for _, port := range change.Open {
		args = append(args, port.String())
	}
	return firewall.RunElevated(change.Program, args)
}

type thisDisk struct{}

func (thisDisk) Write(file string, text []byte) error      { return atomicfile.Write(file, text) }
func (thisDisk) Chmod(path string, mode fs.FileMode) error { return os.Chmod(path, mode) }
func (thisDisk) Rename(from, to string) error              { return sharedfile.Rename(from, to) }
func (thisDisk) RemoveAll(path string) error               { return sharedfile.RemoveAll(path) }

func (thisDisk) MoveNode(from, to string) error               { return datadir.Move(from, to) }
func (thisDisk) TakeOverNode(from, to string) (string, error) { return datadir.TakeOver(from, to) }
func (thisDisk) AnnounceRestart(dir string) error             { return datadir.AnnounceRestart(dir) }
func (thisDisk) WithdrawRestart(dir string)                   { datadir.WithdrawRestart(dir) }

func (thisDisk) SetMark(s service.Service, mark service.Mark) error { return s.SetMark(mark) }
func (thisDisk) BeginChange(to service.Service, home string) error  { return to.BeginChange(home) }
func (thisDisk) EndChange(home string) error                        { return service.EndChange(home) }
