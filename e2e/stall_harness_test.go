package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// stallGap is the mean time between two stalls of a node.
const stallGap = 2 * time.Second

// stallLength is how long each node is stopped at a time, as on a busy machine. It comes from OLLAMAMAX_STALL, and 0 means no stalls.
var stallLength time.Duration

func readStallLength() (err error) {
	text := os.Getenv("OLLAMAMAX_STALL")
	if text == "" {
		return nil
	}
	if stallLength, err = time.ParseDuration(text); err != nil {
		return fmt.Errorf("read OLLAMAMAX_STALL: %w", err)
	}
	return nil
}

// stalls keeps the stalls of a process apart from a test's own SIGSTOP, which the SIGCONT at the end of a stall would undo.
type stalls struct {
	mu     sync.Mutex // held for the length of a stall
	paused bool
}

// setPaused waits for the end of the current stall, and forbids or allows further ones.
func (s *stalls) setPaused(paused bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = paused
}

// signal sends a signal to the program. From a SIGSTOP to the next SIGCONT, it has no stalls.
func (p *program) signal(signal syscall.Signal) error {
	switch signal {
	case syscall.SIGSTOP:
		p.stalls.setPaused(true)
	case syscall.SIGCONT:
		defer p.stalls.setPaused(false)
	}
	return p.Process.Signal(signal)
}

// stallAtRandom stalls the program whenever it is a node, until it exits.
func (p *program) stallAtRandom(length time.Duration) {
	for {
		select {
		case <-p.exited:
			return
		case <-time.After(rand.N(2 * stallGap)):
		}

		if p.isNode() {
			p.stall(length)
		}
	}
}

func (p *program) stall(length time.Duration) {
	p.stalls.mu.Lock()
	defer p.stalls.mu.Unlock()
	if p.stalls.paused {
		return
	}

	_ = p.Process.Signal(syscall.SIGSTOP)
	time.Sleep(length)
	_ = p.Process.Signal(syscall.SIGCONT)
}

// isNode reports whether the process runs `ollamamax serve`, of any release. It asks Linux, because many nodes begin as nsenter or a shell.
func (p *program) isNode() bool {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.Process.Pid))
	args := strings.Split(string(line), "\x00")
	return len(args) > 1 && strings.HasPrefix(filepath.Base(args[0]), "ollamamax") && args[1] == "serve"
}
