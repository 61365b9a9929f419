package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// sayNothing opens n connections that send only the given text. They come from another address, so the ports of other tests stay free.
// ended returns how many connections the node has closed.
func sayNothing(t *testing.T, node string, n int, text string) (ended func() int) {
	t.Helper()
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if limit.Cur = limit.Max; syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit) != nil || limit.Cur < uint64(n)+2000 {
		testenv.Missing(t, fmt.Sprint(n+2000, " open files"), "raise the hard limit of `ulimit -n`")
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}, Timeout: patience}
	conns := make([]net.Conn, n)
	var dialing sync.WaitGroup
	for worker := range 32 {
		dialing.Go(func() {
			for i := worker; i < n; i += 32 {
				conn, err := dialer.DialContext(t.Context(), "tcp", strings.TrimPrefix(node, "http://"))
				if err != nil {
					t.Errorf("connection %d: %v", i, err)
					return
				}
				conns[i] = conn
				_, _ = io.WriteString(conn, text) // it may be ended already
			}
		})
	}
	dialing.Wait()
	t.Cleanup(func() {
		for _, conn := range conns {
			if conn != nil {
				conn.Close()
			}
		}
	})
	over := make([]bool, n)
	return func() (count int) {
		for i, conn := range conns {
			if conn != nil && !over[i] {
				over[i] = hasEnded(t, conn.(*net.TCPConn))
			}
			if over[i] {
				count++
			}
		}
		return count
	}
}

// hasEnded reports, without waiting, whether the other side has closed a connection.
func hasEnded(t *testing.T, conn *net.TCPConn) (ended bool) {
	t.Helper()
	raw, err := conn.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	piece := make([]byte, 1024)
	err = raw.Read(func(fd uintptr) bool {
		for {
			n, _, err := syscall.Recvfrom(int(fd), piece, syscall.MSG_DONTWAIT)
			if n <= 0 || err != nil {
				ended = !errors.Is(err, syscall.EAGAIN)
				return true
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return ended
}

const halfAHeader = "POST /api/generate HTTP/1.1\r\nHost: loc"

func TestTenThousandConnectionsThatSendNothingKeepNobodyOut(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	const many = 10_000
	m := nodeWithTimeouts(t, "header: 1h") // so that no timeout makes room for the real client
	before, memory := goroutines(t, m.url), resident(t, m.program)
	nothing, little := sayNothing(t, m.url, many/2, ""), sayNothing(t, m.url, many/2, halfAHeader)
	eventually(t, "the node has accepted them", func() bool { return goroutines(t, m.url)-before >= 0.9*many })

	asked := time.Now()
	body := `{"model":"m","prompt":"hello","stream":false,"options":{"num_predict":8}}`
	fresh := dial(t, m.url, post("/api/generate", len(body), body)) // not one that was open before
	if status, text, err := responseOn(fresh); err != nil || status != http.StatusOK {
		t.Fatalf("a real client got %d %s %v, want a response", status, text, err)
	}
	checkFigure(t, "the real client's response", time.Since(asked), 10*time.Second)
	if ended := nothing() + little(); ended > many/10 {
		t.Errorf("%d connections had ended by then, want nearly all to be open", ended)
	}

	grown, added := resident(t, m.program)-memory, goroutines(t, m.url)-before
	t.Logf("%.1f KB and %.2f goroutines for each connection", float64(grown)/many/1e3, added/many)
	if grown > many*60_000 || added > 1.1*many {
		t.Errorf("memory grew by %d bytes and goroutines by %v, want at most 60 KB and one for each connection", grown, added)
	}
}

func TestConnectionsThatSendNoHeaderAreClosed(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	const many = 200
	m := nodeWithTimeouts(t, "header: 10s, read: 1h, write: 1h, idle: 1h")
	before := goroutines(t, m.url)
	nothing, little := sayNothing(t, m.url, many/2, ""), sayNothing(t, m.url, many/2, halfAHeader)
	eventually(t, "the header timeout has closed them all", func() bool { return nothing()+little() == many })
	eventually(t, "nothing is left of them", func() bool { return goroutines(t, m.url) < before+10 })
}
