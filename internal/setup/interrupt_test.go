//go:build unix

package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/connect"
)

// command is a command that a user types at a terminal, and the state that it asks for.
type command struct {
	name     string
	entry    func(context.Context, Host, User, Commands, Request) error
	request  Request
	saysYes  []string // to the questions that contain one of these
	kind     string   // the name of the service that must run afterwards, or "" for none
	portUser program  // who must serve port 11434 afterwards, or "" for whoever did before
}

func (c command) run(pc *fakePC, user User) error {
	c.request.Screen = Terminal
	return c.entry(pc.t.Context(), pc.host(), user, fakeCommands{pc: pc}, c.request)
}

func (c command) agreesTo(question string) bool {
	return slices.ContainsFunc(c.saysYes, func(part string) bool { return strings.Contains(question, part) })
}

func changeKind(ctx context.Context, host Host, user User, _ Commands, request Request) error {
	return ChangeKind(ctx, host, user, request)
}

var (
	install     = command{name: "install", entry: Install, kind: "machine"}
	installYes  = command{name: "install, yes", entry: Install, saysYes: []string{"Take over", "read"}, kind: "machine", portUser: ourNode}
	installPort = command{name: "install --take-port", entry: Install, request: Request{TakePort: "true"}, kind: "machine", portUser: ourNode}
	uninstall   = command{name: "uninstall", entry: Uninstall, portUser: readyOllama}

	giveBackPort = command{
		name: "install --take-port=false", entry: Install, request: Request{TakePort: "false"}, kind: "machine", portUser: readyOllama,
	}

	toUser    = command{name: "change to per-user", entry: changeKind, request: Request{Kind: PerUser}, kind: "user"}
	toMachine = command{name: "install --user=false", entry: Install, request: Request{Kind: ForMachine}, kind: "machine"}

	installClient = command{
		name: "install --connect", entry: Install, request: Request{IsClient: true, Connection: connect.Config{URL: "http://tower"}}, kind: "client",
	}
)

// perUser returns the command as a user of Windows without an administrator's rights runs it.
func perUser(c command) command {
	c.kind = "user"
	return c
}

// scenario is a command that is interrupted, and the one that reverses it.
type scenario struct {
	name    string
	system  string
	ollama  ollamaKind
	isUser  bool // the user is no administrator
	before  []command
	prepare func(*fakePC) // runs after those commands; may be nil

	command, reverse command
}

// hasServed makes the node of a user's earlier `ollamamax serve`.
func hasServed(pc *fakePC) { pc.makeNode(filepath.Join(pc.home(), ".ollamamax")) }

func hasPeer(pc *fakePC) { pc.hasPeer = true }

const ownEngine = "engine:\n  command: /bin/ollama\n"

// hasOwnModels has the installed node start an Ollama of its own, whose models are in the data directory.
func hasOwnModels(pc *fakePC) {
	s := pc.host().Services.Node()
	pc.write(s.Config, textOf(s.Config)+ownEngine)
	pc.write(filepath.Join(s.Data, "models", "blob"), "weights")
}

func scenarios() (all []scenario) {
	// These are the ways to install a node, without port 11434 and with it.
	for _, way := range []scenario{
		{name: "systemd", system: "linux", ollama: asUnit, command: install},
		{name: "systemd and its Ollama's port", system: "linux", ollama: asUnit, command: installPort},
		{name: "launchd", system: "darwin", ollama: byHand, command: install},
		{name: "launchd and a moved Ollama", system: "darwin", ollama: movedByHand, command: installPort},
		{name: "a Windows service", system: "windows", ollama: asApp, command: install},
		{name: "a Windows service and a moved Ollama", system: "windows", ollama: movedByHand, command: installPort},
		{name: "per user", system: "windows", ollama: asApp, isUser: true, command: perUser(install)},
		{name: "per user and the app's port", system: "windows", ollama: asApp, isUser: true, command: perUser(installPort)},
	} {
		first := way.command
		add := func(before []command, prepare func(*fakePC), c, reverse command) {
			way.before, way.prepare, way.command, way.reverse = before, prepare, c, reverse
			all = append(all, way)
		}
		add(nil, nil, first, uninstall)
		if !first.request.TakePort.IsOn() {
			add([]command{first}, hasOwnModels, uninstall, first)
			continue
		}

		upgrade, giveBack := install, giveBackPort
		upgrade.kind, giveBack.kind = first.kind, first.kind
		add([]command{first}, nil, upgrade, giveBack)
		add([]command{first}, nil, giveBack, first)
		add([]command{first}, hasPeer, uninstall, first)
	}

	for _, system := range []string{"linux", "darwin", "windows"} {
		removeClient := uninstall
		removeClient.portUser = nobody
		all = append(all,
			scenario{name: system + " beside Ollama", system: system, ollama: byHand, command: installClient, reverse: uninstall},
			scenario{
				name: system + " as a client", system: system, ollama: noOllama, before: []command{installClient},
				command: removeClient, reverse: installClient,
			})
	}

	asUser := command{entry: Install, request: Request{Kind: PerUser}}
	asUserWithPort := command{entry: Install, request: Request{Kind: PerUser, TakePort: "true"}}
	return append(all,
		scenario{name: "systemd and an answer", system: "linux", ollama: asUnit, command: installYes, reverse: uninstall},
		scenario{name: "systemd after serve", system: "linux", ollama: asUnit, prepare: hasServed, command: install},
		scenario{name: "per user and an answer", system: "windows", ollama: asApp, isUser: true, command: perUser(installYes), reverse: uninstall},
		scenario{
			name: "per user after serve", system: "windows", ollama: asApp, isUser: true, prepare: hasServed,
			command: perUser(install), reverse: uninstall,
		},

		scenario{
			name: "a service with models", system: "windows", ollama: asApp, before: []command{install}, prepare: hasOwnModels,
			command: toUser, reverse: toMachine,
		},
		scenario{
			name: "per user with models", system: "windows", ollama: asApp, before: []command{asUser}, prepare: hasOwnModels,
			command: toMachine, reverse: toUser,
		},
		scenario{
			name: "per user with the app's port", system: "windows", ollama: asApp, before: []command{asUserWithPort},
			command: toMachine, reverse: toUser,
		},
	)
}

func (s scenario) newPC(t *testing.T) *fakePC {
	pc := newFakePC(t, s.system, s.ollama)
	pc.isAdmin = !s.isUser
	for _, c := range s.before {
		pc.must(pc.run(c, fault{}))
		pc.wait()
	}
	if s.prepare != nil {
		s.prepare(pc)
	}
	return pc
}

func TestACommandMayBeInterruptedAtEveryStep(t *testing.T) {
	for _, s := range scenarios() {
		t.Run(s.name+"/"+s.command.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				pc := s.newPC(t)
				before := pc.takeStock()
				for _, i := range s.interruptions(pc, before) {
					s.repair(pc, before, i, s.command)
					if s.reverse.entry != nil {
						s.repair(pc, before, i, s.reverse)
					}
				}
			})
		})
	}
}

// interruption is a state in which a command may leave a PC.
type interruption struct {
	story string
	snapshot
}

// interruptions returns the different states after a closed window, a power cut, a failing step or a full disk, at each step of the command.
func (s scenario) interruptions(pc *fakePC, before stock) (all []interruption) {
	seen := map[string]bool{}
	add := func(format string, args ...any) {
		pc.wait()
		state := pc.snapshot()
		if key := fmt.Sprint(state); !seen[key] {
			seen[key] = true
			all = append(all, interruption{fmt.Sprintf(format, args...), state})
		}
	}

	start := pc.snapshot()
	var killed []snapshot
	pc.afterStep = func() { killed = append(killed, pc.snapshot()) }
	pc.must(pc.run(s.command, fault{}))
	pc.afterStep = nil
	if faults := pc.faultsAfter(s.command, before, false); len(faults) > 0 {
		pc.t.Fatalf("without an interruption: %s", strings.Join(faults, "\n"))
	}
	steps, writes := pc.steps, pc.writes

	// A change of the kind has a moment at which neither kind starts at boot, and only the user can move back an Ollama that they moved.
	mayCloseThePort := s.command.request.Kind != SameKind || s.ollama == movedByHand || s.ollama == noOllama
	for i, state := range killed {
		pc.restore(state)
		add("a closed window after %q", steps[:i+1])

		pc.boot()
		add("a power cut after %q", steps[:i+1])
		if pc.portLeadsTo() == nobody && !mayCloseThePort {
			pc.t.Fatalf("a power cut after %q: got nobody on port 11434 after the reboot, want Ollama or the node", steps[:i+1])
		}
	}

	var faults []fault
	for i := range steps {
		faults = append(faults, fault{refusedAt: i + 1})
	}
	for _, n := range writes {
		faults = append(faults, fault{diskFullFrom: n})
	}
	for _, f := range faults {
		pc.restore(start)
		err := pc.run(s.command, f)
		add("%+v in %q, which has ended with %v", f, pc.steps, err)
	}
	return all
}

// repair runs the next command after an interruption, and checks its result.
func (s scenario) repair(pc *fakePC, before stock, after interruption, next command) {
	pc.restore(after.snapshot)
	// A user who has moved Ollama back, and wants the port again, first moves it again.
	if s.ollama == movedByHand && next.request.TakePort.IsOn() {
		pc.ollama = movedByHand
		pc.startOllama()
		pc.wait()
	}

	err := pc.run(next, fault{})
	faults := pc.faultsAfter(next, before, s.command.kind == "")
	if err != nil && (next.kind != "" || !strings.Contains(err.Error(), "not installed")) {
		faults = append(faults, "got the error: "+err.Error())
	}
	if len(faults) > 0 {
		pc.t.Fatalf("%s\nthen %s has made %q, and said:\n%s\n%s", after.story, next.name, pc.steps, &pc.user.said, strings.Join(faults, "\n"))
	}
}

func TestASecondCommandAtTheSameTimeChangesNothing(t *testing.T) {
	for _, first := range []command{installPort, uninstall} {
		synctest.Test(t, func(t *testing.T) {
			pc := scenario{system: "linux", ollama: asUnit, before: []command{install}}.newPC(t)
			before := pc.takeStock()
			pc.afterStep = func() {
				for _, second := range []command{install, installClient, toUser, uninstall} {
					state := fmt.Sprint(pc.snapshot())
					if err := second.run(pc, &fakeUser{}); !errors.Is(err, errLocked) || fmt.Sprint(pc.snapshot()) != state {
						t.Fatalf("%s during %s: got %v, want %v and no change", second.name, first.name, err, errLocked)
					}
				}
			}

			pc.must(pc.run(first, fault{}))
			if faults := pc.faultsAfter(first, before, false); len(faults) > 0 || pc.isLocked {
				t.Errorf("%s: got %q and locked=%v, want it to end undisturbed", first.name, faults, pc.isLocked)
			}
		})
	}
}

func TestTheLockHasOneHolderAndLeavesNoFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	for range 2 {
		unlock, err := lockFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := lockFile(path); !errors.Is(err, errLocked) {
			t.Errorf("a second holder: got %v, want %v", err, errLocked)
		}
		if unlock(); exists(path) {
			t.Error("got the file after its release, want none")
		}
	}
}

func TestAStoppedNodeIsUninstalledOnlyByForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pc := scenario{system: "linux", ollama: asUnit, before: []command{install}, prepare: hasPeer}.newPC(t)
		pc.forMachine.stop()
		if err := pc.run(uninstall, fault{}); !strings.Contains(fmt.Sprint(err), "--force") || len(pc.steps) > 0 {
			t.Errorf("got %v after the steps %q, want a refusal", err, pc.steps)
		}

		forced := uninstall
		forced.request.Force = true
		if err := pc.run(forced, fault{}); err != nil || !strings.Contains(pc.user.said.String(), "did not leave its cluster") {
			t.Errorf("with --force, got %v and %q, want advice to remove the node elsewhere", err, &pc.user.said)
		}
	})
}

func TestAFirstInstallationAsksOnlyWhatANewUserCanJudge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pc := newFakePC(t, "linux", asUnit)
		pc.must(pc.run(install, fault{}))
		want := []string{"Let other devices connect?", "Take over port 11434?", "Let OllamaMax read Ollama's models?"}
		if !slices.Equal(pc.user.asked, want) || pc.isOllamasHomeOpen() {
			t.Errorf("got the questions %q, want %q, and no change after a no", pc.user.asked, want)
		}

		if pc.must(pc.run(install, fault{})); len(pc.user.asked) > 0 {
			t.Errorf("an upgrade asks %q, want nothing", pc.user.asked)
		}
	})
}

func TestOllamasHomeIsLeftAloneIfOpeningItWouldNotHelp(t *testing.T) {
	for folder, mode := range map[string]fs.FileMode{"ollama": 0o750, "ollama/.ollama": 0o700, "ollama/.ollama/models": 0o700} {
		synctest.Test(t, func(t *testing.T) {
			pc := newFakePC(t, "linux", asUnit)
			pc.must(os.Chmod(pc.path(folder), mode))
			before := pc.files()[pc.path("ollama")].mode
			pc.must(pc.run(installYes, fault{}))
			asked := pc.user.asked
			pc.must(pc.run(uninstall, fault{}))

			if got := pc.files()[pc.path("ollama")].mode; got != before || len(asked) != 2 {
				t.Errorf("with %s at %v: got %v after the questions %q, want %v and no question about it", folder, mode, got, asked, before)
			}
		})
	}
}
