package service

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	fakeAppProgram = `C:\Users\A User\AppData\Local\Programs\Ollama\ollama app.exe`
	fakeBindTime   = time.Second // until the app has started its server
	fakeStartTime  = 3 * time.Second
	fakeQuitTime   = 20 * time.Second // that the user needs to find the tray icon
)

// windowClosed is the panic with which a fakePC ends the command.
type windowClosed struct{}

// fakePC is a Desktop, a PortServer, and the user who reads the output. Its app and node behave as the real ones do.
type fakePC struct {
	stage    AppStage
	userHost string
	takePort bool // the node's setting

	isRunning bool
	appHost   string // the variable with which the app has started
	started   time.Time
	quitsAt   time.Time

	silentUntil time.Time // until then the node has port 11434 but does not respond, as while it starts

	isExposed    bool
	cannotMove   bool // Ollama's server fails on port 11433
	ignoresUs    bool // the user never quits the app
	brokenStep   string
	closesAtStep int // the window is closed before this step; 0 for never

	steps, quits int
	lastSeen     AppState
	harms        []string
	output       strings.Builder

	writesWhileStopped []string
}

// newFakePC returns a PC whose app has been running for a while.
func newFakePC() *fakePC {
	pc := &fakePC{}
	pc.logIn()
	return pc
}

func (pc *fakePC) move() AppMove { return AppMove{Desktop: pc, Node: pc, Out: pc, Attended: true} }

// logIn starts the app with the user's variable, and waits until it responds.
func (pc *fakePC) logIn() {
	pc.isRunning = true
	pc.appHost = pc.userHost
	pc.started = time.Now()
	pc.quitsAt = time.Time{}
	time.Sleep(fakeStartTime)
}

// runs runs a command, and reports whether it has ended by itself.
func (pc *fakePC) runs(command func()) (hasEnded bool) {
	defer func() {
		if reason := recover(); reason != nil && reason != (windowClosed{}) {
			panic(reason)
		}
		pc.closesAtStep = 0
	}()
	command()
	return true
}

func (pc *fakePC) step(name string) error {
	pc.steps++
	if pc.steps == pc.closesAtStep {
		panic(windowClosed{})
	}
	if name == pc.brokenStep {
		return errors.New(name + " has failed")
	}
	return nil
}

func (pc *fakePC) Write(text []byte) (int, error) {
	if !pc.state().IsRunning {
		pc.writesWhileStopped = append(pc.writesWhileStopped, string(text))
	}
	if strings.Contains(string(text), "Quit Ollama") && !pc.ignoresUs {
		pc.quits++
		pc.quitsAt = time.Now().Add(fakeQuitTime)
	}
	return pc.output.Write(text)
}

func (pc *fakePC) state() AppState {
	if !pc.quitsAt.IsZero() && !time.Now().Before(pc.quitsAt) {
		pc.isRunning = false
		pc.quitsAt = time.Time{}
	}
	s := AppState{Program: fakeAppProgram, IsRunning: pc.isRunning, Stage: pc.stage, UserHost: pc.userHost}

	ollama := HeldByOllama
	if time.Since(pc.started) < fakeStartTime {
		ollama = HeldByStartingOllama
	}
	switch {
	case !pc.isRunning || time.Since(pc.started) < fakeBindTime:
		return s
	case pc.isExposed:
		s.Usual = HeldByExposedOllama
	case pc.appHost == "":
		s.Usual = ollama
	case !pc.cannotMove:
		s.Moved = ollama
	}

	if pc.takePort && s.Moved != HeldByNobody {
		s.Usual = HeldByNode
		if time.Now().Before(pc.silentUntil) {
			s.Usual = HeldByStranger
		}
	}
	return s
}

func (pc *fakePC) Look(context.Context) (AppState, error) {
	// A look that shows nothing new is no step of its own.
	state := pc.state()
	if state == pc.lastSeen {
		return state, nil
	}
	pc.lastSeen = state
	return state, pc.step("Look")
}

func (pc *fakePC) Record(stage AppStage) error {
	if err := pc.step("Record"); err != nil {
		return err
	}
	pc.stage = stage
	return nil
}

func (pc *fakePC) SetHost(value string) error {
	if err := pc.step("SetHost " + value); err != nil {
		return err
	}
	if value != "" && pc.state().Usual == HeldByOllama {
		pc.harms = append(pc.harms, "OLLAMA_HOST was set while Ollama ran on port 11434")
	}
	pc.userHost = value
	return nil
}

func (pc *fakePC) ServePort(_ context.Context, on bool) error {
	if err := pc.step(fmt.Sprint("ServePort ", on)); err != nil {
		return err
	}
	pc.takePort = on
	return nil
}

func (pc *fakePC) StartApp(program string) error {
	if err := pc.step("StartApp " + pc.userHost); err != nil || pc.state().IsRunning {
		return err
	}
	if program != fakeAppProgram {
		return errors.New("no such program")
	}
	if pc.userHost == "" && pc.takePort {
		pc.harms = append(pc.harms, "the app was started on port 11434 while the node may have held it")
	}

	pc.isRunning = true
	pc.appHost = pc.userHost
	pc.started = time.Now()
	return nil
}

// summary says where Ollama's clients end up: "cluster" or "ollama" if all of them work and nothing is left to repair.
func (pc *fakePC) summary() string {
	s := pc.state()
	isMoved := s.Stage == AppMoved && s.UserHost == AppHost && s.Usual == HeldByNode
	isUntouched := s.Stage == AppUnmoved && s.UserHost == "" && !pc.takePort

	switch {
	case len(pc.harms) > 0:
		return strings.Join(pc.harms, "; ")
	case isMoved && pc.clientsWork():
		return "cluster"
	case isUntouched && pc.clientsWork():
		return "ollama"
	}
	return fmt.Sprintf("%+v with api.take_port %v and an app on %q", s, pc.takePort, pc.appHost)
}

// clientsWork reports whether port 11434, the ollama command in a new terminal, and the app's chat window all reach Ollama.
func (pc *fakePC) clientsWork() bool {
	s := pc.state()
	reaches := func(host string) bool { return host == "" || s.Moved == HeldByOllama }
	usualWorks := s.Usual == HeldByOllama || s.Usual == HeldByExposedOllama || s.Usual == HeldByNode
	return usualWorks && reaches(pc.userHost) && reaches(pc.appHost)
}
