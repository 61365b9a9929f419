package process

import (
	"bufio"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/windows"
)

const roleVariable = "OLLAMAMAX_TEST_ROLE"

var noLog = slog.New(slog.DiscardHandler)

// playing returns a command that runs this test binary as a node, an engine or a runner.
func playing(role string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], "-test.run=^TestPlayARole$")
	cmd.Env = append(os.Environ(), roleVariable+"="+role)
	return cmd
}

// TestPlayARole is the program that the other tests start. The runner's process id is the first line of its output.
func TestPlayARole(t *testing.T) {
	switch os.Getenv(roleVariable) {
	case "":
		return
	case "node":
		if _, err := Start(playing("engine"), os.DevNull, noLog, func(line string, _ bool) { fmt.Println(line) }); err != nil {
			t.Fatal(err)
		}
	case "engine":
		runner := playing("runner")
		if err := runner.Start(); err != nil {
			t.Fatal(err)
		}
		fmt.Println(runner.Process.Pid)
	}
	<-time.After(2 * time.Minute)
}

// watch returns a function that reports whether the process with this id ends within the given time.
func watch(t *testing.T, id string) (endsWithin func(time.Duration) bool) {
	t.Helper()
	pid, err := strconv.Atoi(id)
	if err != nil {
		t.Fatal(err)
	}
	handle, err := windows.OpenProcess(windows.SYNCHRONIZE|windows.PROCESS_TERMINATE, false, uint32(pid))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = windows.TerminateProcess(handle, 1)
		_ = windows.CloseHandle(handle)
	})

	return func(limit time.Duration) bool {
		event, _ := windows.WaitForSingleObject(handle, uint32(limit.Milliseconds()))
		return event == windows.WAIT_OBJECT_0
	}
}

// startPlain starts a role without a job, and watches its runner.
func startPlain(t *testing.T, role string) (_ *os.Process, runnerEndsWithin func(time.Duration) bool) {
	t.Helper()
	cmd := playing(role)
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})

	lines := bufio.NewScanner(output)
	lines.Scan()
	return cmd.Process, watch(t, lines.Text())
}

func TestTheRunnerOfACrashedEngineEnds(t *testing.T) {
	lines := make(chan string, 100)
	cmd := playing("engine")
	engine, err := Start(cmd, filepath.Join(t.TempDir(), "record"), noLog, func(line string, _ bool) { lines <- line })
	if err != nil {
		t.Fatal(err)
	}
	runnerEndsWithin := watch(t, <-lines)

	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-engine.Ended
	engine.Stop()
	if !runnerEndsWithin(10 * time.Second) {
		t.Error("the runner lives on, want it ended with its engine")
	}
	if flags := cmd.SysProcAttr.CreationFlags; flags&windows.CREATE_NO_WINDOW == 0 {
		t.Errorf("the engine was started with the flags %#x, want CREATE_NO_WINDOW among them", flags)
	}
}

func TestTheRunnerEndsWithACrashedNode(t *testing.T) {
	node, runnerEndsWithin := startPlain(t, "node")
	if err := node.Kill(); err != nil {
		t.Fatal(err)
	}
	if !runnerEndsWithin(10 * time.Second) {
		t.Error("the runner lives on, want it ended with the node")
	}
}
