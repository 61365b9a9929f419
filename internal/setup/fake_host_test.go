//go:build unix

package setup

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/firewall"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

type fakeOllama struct{ pc *fakePC }

func (f fakeOllama) FindPort(context.Context) (service.Port, error) {
	if f.pc.ollama != asUnit {
		return service.Port{}, service.ErrNoOllamaService
	}
	if f.pc.hasProxy {
		return service.Port{Listen: netx.MovedOllama}, errors.New("your Ollama listens on " + netx.MovedOllama)
	}
	return service.Port{Listen: netx.UsualOllama}, nil
}

func (f fakeOllama) HasDropIn() bool { return f.pc.hasDropIn }

func (f fakeOllama) TakenPort() (service.Port, bool) {
	if !f.pc.hasProxy {
		return service.Port{}, false
	}
	return service.Port{Listen: netx.UsualOllama}, true
}

func (f fakeOllama) TakePort(context.Context, service.Service) error {
	if err := f.pc.writeStep("write Ollama's drop-in", does(func() { f.pc.hasDropIn = true })); err != nil {
		return err
	}
	return f.pc.step("restart Ollama", does(f.restart))
}

// ReturnPort is one step, because systemd finishes it even if the command is killed.
func (f fakeOllama) ReturnPort(context.Context) error {
	return f.pc.step("return Ollama's port", does(func() {
		f.pc.hasDropIn = false
		f.restart()
	}))
}

// restart restarts Ollama's unit, and with it a running node.
func (f fakeOllama) restart() {
	f.pc.startOllama()
	if f.pc.forMachine.isWanted {
		f.pc.forMachine.restart()
	}
}

func (f fakeOllama) Home() string {
	if f.pc.ollama != asUnit {
		return ""
	}
	return f.pc.path("ollama")
}

func (fakeOllama) IsNative(context.Context) bool { return true }

func (fakeOllama) Engines(context.Context) ([]slotfolder.Engine, bool, error) { return nil, false, nil }

type fakeDesktop struct{ pc *fakePC }

func (f fakeDesktop) Stage() service.AppStage { return f.pc.stage }

func (f fakeDesktop) Look(context.Context) (service.AppState, error) {
	if f.pc.system != "windows" {
		panic("only Windows has a desktop")
	}
	holders := map[program]service.PortHolder{
		startingOllama: service.HeldByStartingOllama, readyOllama: service.HeldByOllama, ourNode: service.HeldByNode, standIn: service.HeldByNode,
	}

	state := service.AppState{Stage: f.pc.stage, UserHost: f.pc.userHost}
	state.Usual = holders[f.pc.programAt(netx.UsualOllama)]
	state.Moved = holders[f.pc.programAt(netx.MovedOllama)]
	if f.pc.ollama == asApp {
		state.Program = "ollama app.exe"
		state.IsRunning = f.pc.ollamaAt != ""
	}
	return state, nil
}

func (f fakeDesktop) Record(stage service.AppStage) error {
	return f.pc.step("record the stage '"+string(stage)+"'", does(func() { f.pc.stage = stage }))
}

func (f fakeDesktop) SetHost(value string) error {
	return f.pc.step("set OLLAMA_HOST="+value, does(func() { f.pc.userHost = value }))
}

// StartApp does nothing while the app runs, because a second instance ends at once.
func (f fakeDesktop) StartApp(string) error {
	return f.pc.step("start the app", does(func() {
		if f.pc.ollamaAt == "" {
			f.pc.startOllama()
		}
	}))
}

type fakeFirewall struct{ pc *fakePC }

func (f fakeFirewall) serviceOf(program string) *fakeService {
	return fakeServices(f).of(service.Service{Program: program})
}

func (f fakeFirewall) NeedsConsent() bool { return !f.pc.isAdmin }

func (f fakeFirewall) Read(program string) (state firewall.State, err error) {
	if f.pc.system != "windows" {
		return state, errors.ErrUnsupported
	}
	if f.serviceOf(program).hasRules {
		rule := "v2.30|Action=Allow|Active=TRUE|Dir=In|App=" + program + "|Name=" + firewall.RuleName + "|"
		state.Rules = firewall.RulesFor(program, []string{rule}, strings.Clone)
	}
	return state, nil
}

// Change fails as a prompt that the user has refused.
func (f fakeFirewall) Change(_ context.Context, change firewall.Change) error {
	if f.pc.step("change the firewall", does(func() { f.serviceOf(change.Program).hasRules = !change.Remove })) != nil {
		f.pc.hasRefused = true
		return firewall.ErrRefused
	}
	return nil
}

// fakeDisk makes the changes of thisDisk as steps.
type fakeDisk struct{ pc *fakePC }

func (f fakeDisk) name(path string) string { return strings.TrimPrefix(path, f.pc.root+"/") }

func (f fakeDisk) Write(file string, text []byte) error {
	return f.pc.writeStep("write "+f.name(file), func() error { return thisDisk{}.Write(file, text) })
}

func (f fakeDisk) Chmod(path string, mode fs.FileMode) error {
	return f.pc.step("chmod "+f.name(path), func() error { return thisDisk{}.Chmod(path, mode) })
}

func (f fakeDisk) Rename(from, to string) error {
	return f.pc.step("rename "+f.name(from), func() error {
		f.pc.checkUnused(from)
		if strings.HasPrefix(to, f.pc.forUser.Data) && !strings.HasPrefix(from, f.pc.forUser.Data) {
			f.pc.forUser.lacksRights = true
		}
		return thisDisk{}.Rename(from, to)
	})
}

func (f fakeDisk) RemoveAll(path string) error {
	if !exists(path) {
		return nil
	}
	return f.pc.step("remove "+f.name(path), func() error {
		f.pc.checkUnused(path)
		return thisDisk{}.RemoveAll(path)
	})
}

// MoveNode can also be interrupted while both directories have the whole node.
func (f fakeDisk) MoveNode(from, to string) error {
	if from == to || !member.IsMember(from) {
		return nil
	}

	file := filepath.Join(from, member.File)
	membership := textOf(file)
	err := f.pc.writeStep("copy the node", func() error {
		f.pc.checkUnused(file)
		f.pc.checkUnused(filepath.Join(to, member.File))
		defer f.pc.write(file, membership)
		return thisDisk{}.MoveNode(from, to)
	})
	if err != nil {
		return err
	}
	return f.RemoveAll(file)
}

func (f fakeDisk) TakeOverNode(from, to string) (kept string, err error) {
	err = f.pc.writeStep("take over the node", func() (err error) {
		kept, err = thisDisk{}.TakeOverNode(from, to)
		return err
	})
	return kept, err
}

// AnnounceRestart and WithdrawRestart are no steps, because an announcement expires by itself.
func (fakeDisk) AnnounceRestart(string) error { return nil }
func (fakeDisk) WithdrawRestart(string)       {}

func (f fakeDisk) SetMark(s service.Service, mark service.Mark) error {
	return f.pc.writeStep("mark the data directory", func() error { return thisDisk{}.SetMark(s, mark) })
}

func (f fakeDisk) BeginChange(to service.Service, home string) error {
	return f.pc.writeStep("begin the change", func() error { return thisDisk{}.BeginChange(to, home) })
}

func (f fakeDisk) EndChange(home string) error {
	return f.pc.step("end the change", func() error { return thisDisk{}.EndChange(home) })
}

// checkUnused records a harm if a running node has this file in its data directory.
func (pc *fakePC) checkUnused(path string) {
	name := filepath.Base(path)
	isNodes := name == "models" || slices.Contains(datadir.Files(), name) && name != datadir.Uninstalling
	for _, s := range pc.services() {
		if isNodes && s.process.data == filepath.Dir(path) {
			pc.harms = append(pc.harms, "a running node has lost its "+name)
		}
	}
}

// fakeCommands are the other commands, apart from those of a join.
type fakeCommands struct {
	Commands
	pc *fakePC
}

func (fakeCommands) EngineNote(config.Config) string                  { return "" }
func (fakeCommands) ExplainBusyPort(err error, _ config.Config) error { return err }
func (fakeCommands) IsUsageError(error) bool                          { return false }
func (fakeCommands) DisableCaches() (bool, error)                     { return false, nil }

func (f fakeCommands) Connect(_ context.Context, cfg connect.Config) ([]string, error) {
	return nil, f.pc.writeStep("save the connection", does(func() { f.pc.write(filepath.Join(cfg.DataDir, connect.File), cfg.URL) }))
}

func (f fakeCommands) Leave(context.Context, *api.Client) error {
	return f.pc.step("leave the cluster", func() error {
		f.pc.hasPeer = false
		return nil
	})
}
