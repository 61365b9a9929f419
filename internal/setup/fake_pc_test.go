//go:build unix

package setup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

// The fakes are not built for Windows, where the real parts of package service that they use would change the registry.

// ollamaKind is the way in which a fakePC runs Ollama.
type ollamaKind int

const (
	asUnit      ollamaKind = iota // ollama.service
	asApp                         // the desktop app for Windows, which follows the user's OLLAMA_HOST
	byHand                        // on port 11434
	movedByHand                   // on port 11433
	noOllama
)

// fakePC is a machine with its service manager, its Ollama and its user. Its files are real ones in a temporary folder. Each change that a
// command makes is a step, at which the command can be interrupted.
type fakePC struct {
	pcState
	t       *testing.T
	root    string
	system  string
	isAdmin bool

	forUser, forMachine, client *fakeService
	settings                    map[string]config.Config // by the file's text, because parsing is slow

	// These belong to the running command.
	user      *fakeUser
	isLocked  bool
	fault     fault
	steps     []string
	writes    []int  // the numbers of the steps that need disk space
	afterStep func() // may be nil
	harms     []string
}

// pcState is all that a fakePC keeps between two commands, apart from its services and files.
type pcState struct {
	nodesMade  int
	hasPeer    bool // the node is in a cluster with another one
	hasRefused bool // a change of the firewall

	engine      *cluster.Engine // as the node reports it
	ollama      ollamaKind
	ollamaAt    string // "" while it is not running
	ollamaReady time.Time
	hasDropIn   bool
	hasProxy    bool // Ollama's unit has started with the drop-in
	stage       service.AppStage
	userHost    string
	quitsAt     time.Time // when the user, who was asked to, quits the app
}

// fault names steps that fail, by their numbers from 1. With the zero value, none does.
type fault struct{ refusedAt, diskFullFrom int }

func newFakePC(t *testing.T, system string, ollama ollamaKind) *fakePC {
	pc := &fakePC{t: t, root: t.TempDir(), system: system, isAdmin: true, ollama: ollama, settings: map[string]config.Config{}}
	pc.defineServices()
	pc.write(pc.path("ollama/.ollama/models/blob"), "weights")
	pc.must(errors.Join(os.Chmod(pc.path("ollama/.ollama"), 0o755), os.Chmod(pc.path("ollama/.ollama/models"), 0o755)))
	pc.boot()
	return pc
}

func (pc *fakePC) path(name string) string { return filepath.Join(pc.root, name) }

func (pc *fakePC) home() string { return pc.path("home") }

func (pc *fakePC) host() Host {
	return Host{
		System:   pc.system,
		Version:  "1.0.0",
		Account:  service.InstallingUser{Name: "alice", Home: pc.home(), UID: os.Getuid()},
		Network:  fakeNetwork{pc: pc},
		Services: fakeServices{pc},
		Parent:   fakeParent{pc},
		Ollama:   fakeOllama{pc},
		Desktop:  fakeDesktop{pc},
		Firewall: fakeFirewall{pc},
		Disk:     fakeDisk{pc},
	}
}

// step makes one change that needs no disk space, unless the fault prevents it.
func (pc *fakePC) step(name string, change func() error) error {
	pc.settle()
	pc.steps = append(pc.steps, name)
	if len(pc.steps) == pc.fault.refusedAt {
		return errors.New(name + ": access denied")
	}

	err := change()
	pc.settle()
	if pc.afterStep != nil {
		pc.afterStep()
	}
	return err
}

// writeStep is step for a change that needs disk space.
func (pc *fakePC) writeStep(name string, change func() error) error {
	return pc.step(name, func() error {
		pc.writes = append(pc.writes, len(pc.steps))
		if from := pc.fault.diskFullFrom; from > 0 && len(pc.steps) >= from {
			return fmt.Errorf("%s: %w", name, syscall.ENOSPC)
		}
		return change()
	})
}

// does turns a change that cannot fail by itself into the argument of step.
func does(change func()) func() error {
	return func() error {
		change()
		return nil
	}
}

// run runs a command with a fault. The user then does what the command has asked for.
func (pc *fakePC) run(c command, f fault) error {
	pc.user = &fakeUser{isPresent: true, agreesTo: c.agreesTo, reads: pc.read}
	pc.fault = f
	pc.steps = nil
	pc.writes = nil

	err := c.run(pc, pc.user)
	if said := pc.user.said.String(); strings.Contains(said, "One step is left") || strings.Contains(said, "from the Start menu") {
		pc.moveOllamaBack()
	}
	return err
}

func (pc *fakePC) read(text string) {
	if strings.Contains(text, "choose Quit Ollama") {
		pc.quitsAt = time.Now().Add(time.Second)
	}
}

func (pc *fakePC) moveOllamaBack() {
	if pc.ollama == movedByHand {
		pc.ollama = byHand
	}
	pc.startOllama()
	pc.wait()
}

// boot starts the machine after a power cut, and logs the user in.
func (pc *fakePC) boot() {
	pc.quitsAt = time.Time{}
	for _, s := range pc.services() {
		s.process = fakeProcess{}
		s.isWanted = s.startsAtBoot
	}
	if pc.system == "linux" {
		pc.must(os.RemoveAll(pc.path("run")))
	}
	pc.startOllama()
	pc.wait()
}

func (pc *fakePC) startOllama() {
	pc.hasProxy = pc.hasDropIn && exists(pc.forMachine.Program)
	pc.ollamaReady = time.Now().Add(fakeStartTime)
	switch {
	case pc.ollama == noOllama:
		pc.ollamaAt = ""
	case pc.ollama == movedByHand || pc.hasProxy || pc.userHost != "":
		pc.ollamaAt = netx.MovedOllama
	default:
		pc.ollamaAt = netx.UsualOllama
	}
}

// wait passes the time that a user needs to type the next command.
func (pc *fakePC) wait() {
	pc.settle()
	time.Sleep(5 * time.Second)
	pc.settle()

	// Two states that differ only in times which have passed are the same.
	pc.ollamaReady = time.Time{}
	for _, s := range pc.services() {
		s.process.started = time.Time{}
	}
}

// settle lets happen what the machine does by itself.
func (pc *fakePC) settle() {
	if !pc.quitsAt.IsZero() && !time.Now().Before(pc.quitsAt) {
		pc.quitsAt = time.Time{}
		pc.ollamaAt = ""
	}
	for _, s := range pc.services() {
		s.settle()
	}
}

func (pc *fakePC) write(file, text string) {
	pc.t.Helper()
	pc.must(errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o640)))
}

func (pc *fakePC) must(err error) {
	pc.t.Helper()
	if err != nil {
		pc.t.Fatal(err)
	}
}

// textOf returns the content of a file, or "" if there is none.
func textOf(file string) string {
	text, _ := os.ReadFile(file)
	return string(text)
}
