package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// topTerminal is `ollamamax top` in a pseudo-terminal.
type topTerminal struct {
	*program
	t             *testing.T
	keyboard      *os.File
	width, height uint16
}

func startTop(t *testing.T, width, height uint16, args ...string) *topTerminal {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { keyboard.Close() })
	check(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	check(err)
	tty, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	defer tty.Close()
	p := &program{Cmd: exec.Command(binary, append([]string{"top"}, args...)...), output: &lockedBuffer{}, exited: make(chan struct{})}
	p.Env = append(os.Environ(), "HOME="+homeDir(t), "TERM=vt100")
	p.Stdin, p.Stdout, p.Stderr, p.SysProcAttr = tty, tty, tty, &syscall.SysProcAttr{Setsid: true, Setctty: true}
	check(p.Start())
	go func() { _, _ = io.Copy(p.output, keyboard); p.err = p.Wait(); close(p.exited) }()
	t.Cleanup(func() { p.stop(t) })
	return &topTerminal{p, t, keyboard, width, height}
}

// sees types keys, and waits for a text that is drawn after that. A new width makes top draw the whole screen, not only
// the changed letters.
func (s *topTerminal) sees(keys, pattern string) {
	s.t.Helper()
	want, blanks := regexp.MustCompile(pattern), regexp.MustCompile(`(\x1b\[[ -?]*[@-~]|\s)+`)
	before, drawn := len(s.output.String()), ""
	if _, err := s.keyboard.WriteString(keys); err != nil {
		s.t.Fatal(err)
	}
	for end := time.Now().Add(patience); !want.MatchString(drawn); {
		s.width ^= 1
		if err := unix.IoctlSetWinsize(int(s.keyboard.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: s.width, Row: s.height}); err != nil || time.Now().After(end) {
			s.t.Fatalf("no %q on the screen (%v): %q", pattern, err, drawn[max(0, len(drawn)-2000):])
		}
		time.Sleep(200 * time.Millisecond)
		drawn = blanks.ReplaceAllString(s.output.String()[before:], " ")
	}
}

// ended checks that top ends well and gives the terminal back as it was.
func (s *topTerminal) ended() {
	s.t.Helper()
	select {
	case <-s.exited:
	case <-time.After(patience):
		s.t.Fatal("top goes on")
	}
	mode, err := unix.IoctlGetTermios(int(s.keyboard.Fd()), unix.TCGETS)
	if out := s.output.String(); s.err != nil || err != nil || mode.Lflag&unix.ECHO == 0 || strings.LastIndex(out, "\x1b[?1049l") <= strings.LastIndex(out, "\x1b[?1049h") {
		s.t.Errorf("top ended with %v, and left the terminal as %+v (%v)", s.err, mode, err)
	}
}

func TestTopInATerminal(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := form(t, fakeMember(t, "alpha", "m", "rare"), fakeMember(t, "beta", "m"), fakeMember(t, "gamma", "m"))
	alpha, beta, gamma := c[0], c[1], c[2]
	if out, code := run(t, "top", "--api", alpha.url); code != 0 || strings.Contains(out, "\x1b") || !strings.Contains(out, "rare") {
		t.Errorf("without a terminal: %d %q", code, out)
	}
	if out, code := run(t, "top", "--api", freeAddr(t)); code != 1 || !strings.Contains(out, "no response from") {
		t.Errorf("without a node: %d %q", code, out)
	}
	top := startTop(t, 120, 24, "--api", alpha.url)
	top.sees("", `3 nodes, 3 up.* > alpha healthy .* Requests none .* rare`)

	// A prompt that another machine has received.
	fault(t, alpha, `{"kind":"freeze","after":2}`)
	wait := askAll(t.Context(), beta.url, []prompt{clienttest.NewPrompt("seen", "/api/chat", "rare", "hello", 8, true)})
	top.sees("", `alpha running \S+ \S+ rare \S+ \S+ beta`)
	fault(t, alpha, `{"kind":"none"}`)
	wait()

	top.sees("dy", `Not drained.* only alpha can serve rare`)
	top.sees("\x1b[Bd", `Drain beta\?`)
	top.sees("y", `> beta drained`)

	// A viewer, in a small terminal.
	key, _ := run(t, "key", "create", "--name", "guest", "--role", "viewer", "--api", alpha.url)
	viewer := startTop(t, 40, 8, "--api", alpha.url, "--token", strings.Fields(key)[0])
	viewer.sees("", `> alpha healthy`)
	viewer.sees("jjdy", `Cannot drain gamma: this needs the role operator`)
	if state := nodeOf(t, alpha, "gamma").State; state != cluster.Active {
		t.Errorf("gamma is %s", state)
	}
	viewer.stop(t)
	viewer.ended()

	// The entry node dies, and returns with a new secret.
	alpha.kill()
	top.sees("", `STALE DATA.* no response from.* > beta drained`)
	alpha.start(t)
	c.settled(t)
	top.sees("u", `3 up.* > beta healthy`)

	gamma.kill()
	top.sees("", `3 nodes, 2 up.* Faults [^>]*gamma[^>]* Requests`)
	top.sees("\t", `Probable cause`)
	if _, err := top.keyboard.WriteString("q"); err != nil {
		t.Fatal(err)
	}
	top.ended()
}
