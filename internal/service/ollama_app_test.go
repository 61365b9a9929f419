package service

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

func movedPC(t *testing.T) *fakePC {
	t.Helper()
	pc := newFakePC()
	if err := pc.move().Take(t.Context()); err != nil {
		t.Fatal(err)
	}
	pc.steps = 0
	pc.quits = 0
	return pc
}

// takeovers are PCs on which a takeover succeeds or is undone.
var takeovers = []struct {
	name    string
	prepare func(*fakePC)
	want    string
	quits   int
	err     string
}{
	{"the app runs", func(*fakePC) {}, "cluster", 1, "<nil>"},
	{"the app is not running", func(pc *fakePC) { pc.isRunning = false }, "cluster", 0, "<nil>"},
	{"the user does not quit", func(pc *fakePC) { pc.ignoresUs = true }, "ollama", 0, "still running"},
	{"Ollama fails on its new port", func(pc *fakePC) { pc.cannotMove = true }, "ollama", 2, "server.log"},
	{"a stopped app turns out to be exposed", func(pc *fakePC) { *pc = fakePC{isExposed: true} }, "ollama", 1, "Expose Ollama"},
	{"the node does not start", func(pc *fakePC) { pc.brokenStep = "ServePort true" }, "ollama", 1, "has failed"},
	{"the variable cannot be set", func(pc *fakePC) { pc.brokenStep = "SetHost " + AppHost }, "ollama", 1, "has failed"},
	{"the app does not start", func(pc *fakePC) { pc.brokenStep = "StartApp " + AppHost }, "ollama", 1, "has failed"},
	{"nothing can be recorded", func(pc *fakePC) { pc.brokenStep = "Record" }, "ollama", 0, "has failed"},
}

func TestATakeoverMovesTheAppOrPutsEverythingBack(t *testing.T) {
	for _, tc := range takeovers {
		synctest.Test(t, func(t *testing.T) {
			pc := newFakePC()
			tc.prepare(pc)

			err := pc.move().Take(t.Context())
			if got := pc.summary(); got != tc.want || pc.quits != tc.quits || !strings.Contains(fmt.Sprint(err), tc.err) {
				t.Errorf("%s: got %s after %d quits, and %v; want %s after %d, and %q", tc.name, got, pc.quits, err, tc.want, tc.quits, tc.err)
			}
		})
	}
}

// The classic console blocks a write while the user has selected text in it.
func TestNothingIsWrittenWhileOllamaWaitsForItsRestart(t *testing.T) {
	for _, tc := range takeovers {
		synctest.Test(t, func(t *testing.T) {
			pc := newFakePC()
			tc.prepare(pc)

			_ = pc.move().Take(t.Context())
			_ = pc.move().Return(t.Context())
			if len(pc.writesWhileStopped) > 0 {
				t.Errorf("%s: got the writes %q while Ollama was stopped, want none", tc.name, pc.writesWhileStopped)
			}
		})
	}
}

// repairs are what the user may do after closing the window, with the results that each may have.
var repairs = map[string]struct {
	run  func(AppMove, context.Context) error
	want string
}{
	"install":             {AppMove.Resume, "cluster or ollama"},
	"install --take-port": {AppMove.Take, "cluster or ollama"},
	"uninstall":           {AppMove.Return, "ollama"},
	"a new login":         {},
}

// closeAtEachStep runs a command on new PCs, closes its window one step later each time, and checks each repair.
func closeAtEachStep(t *testing.T, name string, newPC func(*testing.T) *fakePC, command func(AppMove, context.Context) error) {
	for repairName, repair := range repairs {
		for step, hasEnded := 1, false; !hasEnded; step++ {
			synctest.Test(t, func(t *testing.T) {
				pc := newPC(t)
				wasRunning := pc.isRunning
				pc.closesAtStep = step
				hasEnded = pc.runs(func() { _ = command(pc.move(), t.Context()) })
				where := fmt.Sprintf("%s, closed before step %d, then %s", name, step, repairName)
				if pc.userHost != "" && !pc.takePort {
					t.Fatalf("%s: got OLLAMA_HOST without api.take_port, want both or only the setting", where)
				}

				// A user who was asked to quit the app still does so.
				time.Sleep(time.Minute)
				if repair.run == nil {
					pc.cannotMove = false
					pc.isExposed = false
					pc.logIn()
					if !pc.clientsWork() {
						t.Fatalf("%s: got %s, want working clients", where, pc.summary())
					}
					return
				}

				isUnchanged := pc.stage == AppUnmoved && !wasRunning
				_ = repair.run(pc.move(), t.Context())
				if got := pc.summary(); !strings.Contains(repair.want, got) && !isUnchanged {
					t.Fatalf("%s: got %s, want %s", where, got, repair.want)
				}
			})
			if t.Failed() {
				return
			}
		}
	}
}

func TestATakeoverMayBeInterruptedAtEveryStep(t *testing.T) {
	for _, tc := range takeovers {
		closeAtEachStep(t, tc.name, func(*testing.T) *fakePC {
			pc := newFakePC()
			tc.prepare(pc)
			return pc
		}, AppMove.Take)
	}
}

func TestARepairWaitsForTheServerOfAnAppThatHasJustStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pc := &fakePC{stage: AppMoving, userHost: AppHost, takePort: true, isRunning: true, appHost: AppHost, started: time.Now()}
		script := pc.move()
		script.Attended = false

		if err := script.Resume(t.Context()); err != nil || pc.summary() != "cluster" {
			t.Errorf("got %s and %v, want cluster", pc.summary(), err)
		}
	})
}

func TestARepairWaitsForANodeThatIsSlowToRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pc := &fakePC{stage: AppMoving, userHost: AppHost, takePort: true}
		pc.logIn()
		pc.silentUntil = time.Now().Add(30 * time.Second)

		script := pc.move()
		script.Attended = false
		if err := script.Resume(t.Context()); err != nil || pc.summary() != "cluster" {
			t.Errorf("got %v and %q, want the move finished", err, pc.summary())
		}
	})
}

func TestTheWayBackMayBeInterruptedAtEveryStep(t *testing.T) {
	closeAtEachStep(t, "the way back", movedPC, AppMove.Return)
}

func TestCtrlCNeverLeavesOllamaStoppedOnceItHasQuit(t *testing.T) {
	for after, want := range map[time.Duration]string{fakeQuitTime / 2: "interrupted", fakeQuitTime + time.Second: "<nil>"} {
		synctest.Test(t, func(t *testing.T) {
			pc := newFakePC()
			ctx, cancel := context.WithTimeout(t.Context(), after)
			defer cancel()

			err := pc.move().Take(ctx)
			if !strings.Contains(fmt.Sprint(err), want) || !pc.clientsWork() {
				t.Errorf("after %v: got %v and %s, want %q and working clients", after, err, pc.summary(), want)
			}
		})
	}
}

func TestTheWayBackSaysWhatRemains(t *testing.T) {
	const isBack, remains = "Port 11434 belongs to Ollama again", "One step is left"
	for _, tc := range []struct {
		name       string
		prepare    func(*fakePC)
		unattended bool
		quits      int
		want       string
	}{
		{"the user quits the app", func(*fakePC) {}, false, 1, isBack},
		{"the app was exposed after its move", func(pc *fakePC) { pc.isExposed = true }, false, 1, isBack},
		{"the user has deleted the variable", func(pc *fakePC) { pc.userHost = "" }, false, 1, isBack},
		{"the user does not quit the app", func(pc *fakePC) { pc.ignoresUs = true }, false, 0, remains},
		{"a script runs the command", func(*fakePC) {}, true, 0, remains},
		{"the app is not running", func(pc *fakePC) { pc.isRunning = false }, false, 0, "OLLAMA_HOST is deleted"},
	} {
		synctest.Test(t, func(t *testing.T) {
			pc := movedPC(t)
			tc.prepare(pc)
			wasRunning := pc.isRunning
			move := pc.move()
			move.Attended = !tc.unattended

			err := move.Return(t.Context())
			if got := pc.output.String(); err != nil || pc.quits != tc.quits || !strings.Contains(got, tc.want) {
				t.Errorf("%s: got %q and %v after %d quits, want %q after %d", tc.name, got, err, pc.quits, tc.want, tc.quits)
			}
			if pc.isRunning != wasRunning {
				t.Errorf("%s: got an app that runs: %v, want %v as before", tc.name, pc.isRunning, wasRunning)
			}

			if tc.want != isBack {
				pc.logIn()
			}
			if got := pc.summary(); got != "ollama" {
				t.Errorf("%s: got %s, want ollama", tc.name, got)
			}
		})
	}
}

func TestTheWayBackKeepsAVariableThatIsTheUsers(t *testing.T) {
	for stage, host := range map[AppStage]string{AppUnmoved: AppHost, AppMoved: "127.0.0.1:11433"} {
		pc := &fakePC{stage: stage, userHost: host}
		if err := pc.move().Return(t.Context()); err != nil || pc.userHost != host || pc.stage != AppUnmoved {
			t.Errorf("at the stage %q: got %s and %v, want OLLAMA_HOST=%s and no record", stage, pc.summary(), err, host)
		}
	}
}

func TestTheAppIsNotMovedIfThatCouldHarmSomebody(t *testing.T) {
	for want, change := range map[string]func(*AppState){
		"<nil>":                func(*AppState) {},
		"not installed":        func(s *AppState) { s.Program = "" },
		"for your account":     func(s *AppState) { s.UserHost = AppHost },
		"for all users":        func(s *AppState) { s.MachineHost = "0.0.0.0" },
		"in this terminal":     func(s *AppState) { s.TerminalHost = "nas:11435" },
		"exposed":              func(s *AppState) { s.Usual = HeldByExposedOllama },
		"another user of":      func(s *AppState) { s.RunsForOthers = true },
		"another program":      func(s *AppState) { s.Usual = HeldByStranger },
		"not started by the":   func(s *AppState) { s.IsRunning = false },
		"listens on port 1143": func(s *AppState) { s.Moved = HeldByStranger },
	} {
		state := AppState{Program: fakeAppProgram, IsRunning: true, Usual: HeldByOllama}
		change(&state)
		if got := fmt.Sprint(state.Obstacle()); !strings.Contains(got, want) {
			t.Errorf("with %+v: got %s, want %q", state, got, want)
		}
	}
}

func TestAPortsHolderFollowsFromItsSockets(t *testing.T) {
	for _, tc := range []struct {
		own, others string
		responder   portkeeper.Program
		want        PortHolder
	}{
		{"", "", portkeeper.Nothing, HeldByNobody},
		{"0.0.0.0:8080", "[::1]:11433", portkeeper.Nothing, HeldByNobody},
		{"127.0.0.1:11433", "[::1]:11433", portkeeper.Ollama, HeldByOllama},
		{"127.0.0.1:11433", "", portkeeper.Unknown, HeldByStartingOllama},
		{"[::]:11433", "", portkeeper.Ollama, HeldByExposedOllama},
		{"192.168.1.5:11433", "", portkeeper.Nothing, HeldByExposedOllama},
		{"", "127.0.0.1:11433", portkeeper.Ollama, HeldByStranger},
		{"", "192.168.1.5:11433", portkeeper.Nothing, HeldByStranger},
		{"", "", portkeeper.Ollama, HeldByStranger},
		{"", "127.0.0.1:11433", portkeeper.Node, HeldByNode},
		{"", "127.0.0.1:11433", portkeeper.StandIn, HeldByNode},
	} {
		var sockets []appSocket
		for isOwn, address := range map[bool]string{true: tc.own, false: tc.others} {
			if address != "" {
				sockets = append(sockets, appSocket{netip.MustParseAddrPort(address), isOwn})
			}
		}
		if got := holderOf(11433, sockets, tc.responder); got != tc.want {
			t.Errorf("with %+v: got %d, want %d", tc, got, tc.want)
		}
	}
}
