package e2e

import (
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The tests' ports are below the ephemeral ranges of Linux and macOS, so neither an outgoing connection nor a listener on port 0 takes one.
const (
	firstPort     = 12_000
	endOfPorts    = 32_000
	portsPerBlock = 100
)

// ports hands out each port only once. Without a network namespace, other runs of the tests may draw ports too. So a run claims each
// block of ports by listening on the first one until it ends.
var ports = portBlocks{next: firstPort}

type portBlocks struct {
	mu     sync.Mutex
	next   int
	claims []net.Listener
}

// freeAddr returns a loopback address whose port no other test gets, for TCP and UDP.
func freeAddr(t *testing.T) string {
	t.Helper()
	port, ok := ports.take()
	if !ok {
		t.Fatalf("all ports from %d to %d are used up", firstPort, endOfPorts)
	}
	return loopback(port)
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }

func (b *portBlocks) take() (port int, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	for b.next < endOfPorts {
		port = b.next
		b.next++
		if port%portsPerBlock == 0 {
			b.claimOrSkip(port)
		} else if canBind(syscall.SOCK_STREAM, port) && canBind(syscall.SOCK_DGRAM, port) {
			return port, true
		}
	}
	return 0, false
}

// claimOrSkip claims the block that begins at a port, or skips it if another run has it.
func (b *portBlocks) claimOrSkip(first int) {
	claim, err := net.Listen("tcp", loopback(first))
	if err != nil {
		b.next = first + portsPerBlock
		return
	}
	b.claims = append(b.claims, claim)
}

// canBind reports whether no other program has a port. No process may start meanwhile, because it would hold the socket until its exec.
func canBind(kind, port int) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	socket, err := syscall.Socket(syscall.AF_INET, kind, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(socket)
	return syscall.Bind(socket, &syscall.SockaddrInet4{Port: port}) == nil
}

func TestSmokeTwoRunsOfTheTestsNeverGetTheSamePort(t *testing.T) {
	testenv.Tier(t, "short")
	other := portBlocks{next: firstPort}
	t.Cleanup(func() {
		for _, claim := range other.claims {
			claim.Close()
		}
	})

	seen := map[int]bool{}
	for range 2 * portsPerBlock {
		for _, run := range []*portBlocks{&ports, &other} {
			port, ok := run.take()
			if !ok || seen[port] {
				t.Fatalf("got port %d (%v), want one that nobody has had", port, ok)
			}
			seen[port] = true
		}
	}
}
