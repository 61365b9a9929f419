package service

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"unsafe"

	psnet "github.com/shirou/gopsutil/v4/net"
	"github.com/shirou/gopsutil/v4/process"
	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"

	"github.com/ollamamax/ollamamax/internal/lib/detached"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

const (
	appProgram   = "ollama app.exe"
	hostVariable = "OLLAMA_HOST"

	// The stage is in the same registry hive as the variable, so an administrator with another account finds neither.
	appStageKey   = `Software\OllamaMax`
	appStageValue = "OllamaApp"
)

// windowsDesktop is the Desktop of the user who runs this program.
type windowsDesktop struct{}

// UsersDesktop returns the Desktop of the user who runs this program.
func UsersDesktop() Desktop { return windowsDesktop{} }

// RecordedAppStage returns the stage of this user's AppMove.
func RecordedAppStage() AppStage {
	return AppStage(registryText(registry.CURRENT_USER, appStageKey, appStageValue))
}

func (windowsDesktop) Look(ctx context.Context) (AppState, error) {
	state := AppState{
		Program:      installedApp(),
		Stage:        RecordedAppStage(),
		UserHost:     registryText(registry.CURRENT_USER, "Environment", hostVariable),
		MachineHost:  registryText(registry.LOCAL_MACHINE, `SYSTEM\CurrentControlSet\Control\Session Manager\Environment`, hostVariable),
		TerminalHost: os.Getenv(hostVariable),
	}

	processes, err := processesByName()
	if err != nil {
		return state, fmt.Errorf("list processes: %w", err)
	}
	for _, pid := range processes[appProgram] {
		program, isOwn := ownProgram(ctx, pid)
		if isOwn {
			state.Program = program
			state.IsRunning = true
		} else if isAlive, _ := process.PidExistsWithContext(ctx, pid); isAlive {
			state.RunsForOthers = true
		}
	}

	sockets, err := listeningSockets(ctx, processes["ollama.exe"])
	if err != nil {
		return state, fmt.Errorf("list open ports: %w", err)
	}
	state.Usual = holderOf(11434, sockets, portkeeper.Identify(ctx, netx.System{}, netx.UsualOllama))
	state.Moved = holderOf(11433, sockets, portkeeper.Identify(ctx, netx.System{}, netx.MovedOllama))
	return state, nil
}

func (windowsDesktop) Record(stage AppStage) error {
	if err := setUsersText(appStageKey, appStageValue, string(stage)); err != nil {
		return fmt.Errorf("record the move of Ollama: %w", err)
	}
	if stage == AppUnmoved {
		// An empty key that stays does no harm.
		_ = registry.DeleteKey(registry.CURRENT_USER, appStageKey)
	}
	return nil
}

func (windowsDesktop) SetHost(value string) error {
	if err := setUsersText("Environment", hostVariable, value); err != nil {
		return fmt.Errorf("change your OLLAMA_HOST: %w", err)
	}
	announceEnvironment()

	// A terminal that was opened after the move has passed the variable to this process, which must not pass it on.
	if value == "" && os.Getenv(hostVariable) == AppHost {
		return os.Unsetenv(hostVariable)
	}
	return nil
}

func (windowsDesktop) StartApp(program string) error {
	// Without inheritance, Windows builds the environment from the registry, as it does at login. If Explorer has to start the app, it passes
	// on its own environment, which it has rebuilt in the same way at SetHost's announcement.
	environment, err := loginEnvironment()
	if err != nil {
		return fmt.Errorf("read your environment variables: %w", err)
	}

	// A hidden start without --fast-startup would first install a pending update.
	if err := detached.Start(program, []string{"--hide", "--fast-startup"}, environment); err != nil {
		return fmt.Errorf("start the Ollama app: %w", err)
	}
	return nil
}

func loginEnvironment() ([]string, error) {
	var token windows.Token
	const access = windows.TOKEN_QUERY | windows.TOKEN_DUPLICATE | windows.TOKEN_IMPERSONATE
	if err := windows.OpenProcessToken(windows.CurrentProcess(), access, &token); err != nil {
		return nil, err
	}
	defer token.Close()
	return token.Environ(false)
}

// installedApp returns the path of the app, or "". Its installer adds another folder than the usual one to the PATH.
func installedApp() string {
	usual := filepath.Join(os.Getenv("LOCALAPPDATA"), "Programs", "Ollama", appProgram)
	for _, candidate := range []string{usual, appProgram} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	return ""
}

// processesByName returns the ids of all processes by the names of their programs, in lower case. A snapshot has the names of other users'
// processes too, which gopsutil cannot read.
func processesByName() (map[string][]int32, error) {
	snapshot, err := windows.CreateToolhelp32Snapshot(windows.TH32CS_SNAPPROCESS, 0)
	if err != nil {
		return nil, err
	}
	defer windows.CloseHandle(snapshot)

	byName := map[string][]int32{}
	entry := windows.ProcessEntry32{Size: uint32(unsafe.Sizeof(windows.ProcessEntry32{}))}
	for err = windows.Process32First(snapshot, &entry); err == nil; err = windows.Process32Next(snapshot, &entry) {
		name := strings.ToLower(windows.UTF16ToString(entry.ExeFile[:]))
		byName[name] = append(byName[name], int32(entry.ProcessID))
	}
	if !errors.Is(err, windows.ERROR_NO_MORE_FILES) {
		return nil, err
	}
	return byName, nil
}

// ownProgram returns the path of a process's program, if the process belongs to this user.
func ownProgram(ctx context.Context, pid int32) (path string, isOwn bool) {
	handle, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, uint32(pid))
	if err != nil {
		return "", false
	}
	defer windows.CloseHandle(handle)

	var token windows.Token
	if windows.OpenProcessToken(handle, windows.TOKEN_QUERY, &token) != nil {
		return "", false
	}
	defer token.Close()

	owner, ownerErr := token.GetTokenUser()
	self, selfErr := windows.GetCurrentProcessToken().GetTokenUser()
	if ownerErr != nil || selfErr != nil || !owner.User.Sid.Equals(self.User.Sid) {
		return "", false
	}

	path, err = (&process.Process{Pid: pid}).ExeWithContext(ctx)
	return path, err == nil
}

// listeningSockets returns the PC's listening TCP sockets. ollamas are the ids of all users' ollama.exe.
func listeningSockets(ctx context.Context, ollamas []int32) ([]appSocket, error) {
	connections, err := psnet.ConnectionsWithContext(ctx, "tcp")
	if err != nil {
		return nil, err
	}

	var sockets []appSocket
	for _, c := range connections {
		ip, err := netip.ParseAddr(c.Laddr.IP)
		if c.Status != "LISTEN" || err != nil {
			continue
		}

		socket := appSocket{address: netip.AddrPortFrom(ip, uint16(c.Laddr.Port))}
		if slices.Contains(ollamas, c.Pid) {
			_, socket.isOwnOllama = ownProgram(ctx, c.Pid)
		}
		sockets = append(sockets, socket)
	}
	return sockets, nil
}

// registryText returns a text from the registry, or "" if there is none.
func registryText(hive registry.Key, path, name string) string {
	key, err := registry.OpenKey(hive, path, registry.QUERY_VALUE)
	if err != nil {
		return ""
	}
	defer key.Close()

	text, _, _ := key.GetStringValue(name)
	return text
}

// setUsersText writes a text into this user's registry. "" deletes the value.
func setUsersText(path, name, text string) error {
	key, _, err := registry.CreateKey(registry.CURRENT_USER, path, registry.SET_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()

	if text != "" {
		return key.SetStringValue(name, text)
	}
	if err := key.DeleteValue(name); !errors.Is(err, registry.ErrNotExist) {
		return err
	}
	return nil
}
