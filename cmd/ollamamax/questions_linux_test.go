package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// openTerminal returns both ends of a new pseudo-terminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		testenv.Missing(t, "a pseudo-terminal", "mount /dev/pts")
	}
	t.Cleanup(func() { keyboard.Close() })
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { terminal.Close() })
	return keyboard, terminal
}

// answering types the user's reply when the question is printed.
type answering struct {
	keyboard *os.File
	answer   string
}

func (a answering) Write(question []byte) (int, error) {
	_, err := a.keyboard.WriteString(a.answer)
	return len(question), err
}

// A script that is piped into `ssh -tt`, or pasted into a terminal, has its further lines waiting there.
func TestInputThatWasTypedAheadIsLeftForTheScript(t *testing.T) {
	for _, line := range []string{"ollamamax pull llama3.2\n", "y\n"} {
		keyboard, terminal := openTerminal(t)
		fmt.Fprint(keyboard, line+"exit\n")
		ask := questions{in: terminal, out: t.Output(), attended: true}
		if ask.agrees(t.Context(), "", "") {
			t.Errorf("%q counts as consent", line)
		}
		next := make([]byte, 100)
		if n, _ := terminal.Read(next); string(next[:n]) != line {
			t.Errorf("the script goes on with %q, want %q", next[:n], line)
		}
	}
	keyboard, terminal := openTerminal(t)
	ask := questions{in: terminal, out: answering{keyboard, "y\n"}, attended: true}
	if !ask.agrees(t.Context(), "", "") {
		t.Error("a yes after the question does not count")
	}
}

// The test starts itself again, because only a new session can have a terminal of its own.
func TestAPipedJoinTokenLeavesTheQuestionsToTheTerminal(t *testing.T) {
	if join := os.Getenv("TEST_JOIN_FLAG"); join != "" {
		cmd := installCommand()
		cmd.SetContext(t.Context())
		if err := errors.Join(cmd.Flags().Set("join", join), readPipedSecret(cmd, nil)); err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(os.Stderr, "asks: ", questionsAt(cmd).attended)
		return
	}

	for _, tc := range []struct {
		name, join        string
		hasTerminal, want bool
	}{
		{"the pasted command", "-", true, true},
		{"a script without a terminal", "-", false, false},
		{"a script that is piped into a shell", "omx1-token", true, false},
	} {
		_, terminal := openTerminal(t)
		var said strings.Builder
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "TEST_JOIN_FLAG="+tc.join)
		child.Stdin, child.Stdout, child.Stderr = strings.NewReader("omx1-token\n"), terminal, &said
		child.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: tc.hasTerminal, Ctty: 1}
		err := child.Run()
		if want := fmt.Sprint("asks: ", tc.want); err != nil || !strings.Contains(said.String(), want) {
			t.Errorf("%s: got %q (%v), want %q", tc.name, said.String(), err, want)
		}
	}
}
