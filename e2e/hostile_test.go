package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shirou/gopsutil/v4/process"
)

// configured writes a configuration file with the given lines, for a node that looks for no others on the network.
func configured(t *testing.T, lines string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(file, []byte("p2p: {mdns: false}\n"+lines), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// dial opens a connection to a node and sends text as it is.
func dial(t *testing.T, node, text string) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(node, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, text); err != nil {
		t.Fatal(err)
	}
	return conn.(*net.TCPConn)
}

// post returns an HTTP/1.1 request with the given Content-Length, which may be wrong.
func post(path string, length int, body string) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", path, length, body)
}

// responseOn reads the response to what was sent on a connection.
func responseOn(conn net.Conn, limit time.Duration) (status int, text string, err error) {
	if err := conn.SetReadDeadline(time.Now().Add(limit)); err != nil {
		return 0, "", err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}

// resident returns the resident memory of a process, in bytes.
func resident(t *testing.T, p *program) int64 {
	t.Helper()
	proc, err := process.NewProcess(int32(p.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	memory, err := proc.MemoryInfo()
	if err != nil {
		t.Fatal(err)
	}
	return int64(memory.RSS)
}

// goroutines is how many a node has.
func goroutines(t *testing.T, url string) float64 {
	t.Helper()
	return metric(t, &member{url: url}, "go_goroutines")
}

// The node responds while it is still reading the body. A mutex in net/http then waits, which would stop a simulation's clock.
func TestAnUnknownRouteIsRefusedAlthoughHalfOfItsBodyIsMissing(t *testing.T) {
	t.Parallel()
	_, node := startReadyNode(t, "--engine-url", startFake(t), "--config", configured(t, "gateway: {timeouts: {read: 1s}}\n"))
	status, text, err := responseOn(dial(t, node, post("/nowhere", 1000, "{")), 10*time.Second)
	if err != nil || status != http.StatusNotFound {
		t.Errorf("%d %s %v", status, text, err)
	}
}

func TestClientsThatReadOneByteASecondHoldUpNobodyAndAreLetGo(t *testing.T) {
	t.Parallel()
	const slow, writeTimeout = 8, 3 * time.Second
	m := fakeMember(t, "a", "m")
	m.args = append(m.args, "--config", configured(t, fmt.Sprintf("gateway: {timeouts: {write: %v}}\nengine: {slots: 64}\n", writeTimeout)))
	form(t, m)
	ask(t, "POST", m.url+"/api/generate", `{"model":"m","prompt":"warm","stream":false}`)
	before, memory := goroutines(t, m.url), resident(t, m.program)

	body := `{"model":"m","prompt":"x","stream":true,"options":{"num_predict":100000000}}`
	stop := make(chan struct{})
	var reading sync.WaitGroup
	var read atomic.Int64
	for range slow {
		conn := dial(t, m.url, post("/api/generate", len(body), body))
		if err := conn.SetReadBuffer(4096); err != nil {
			t.Fatal(err)
		}
		reading.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Second):
					n, _ := conn.Read(make([]byte, 1)) // the end is seen at the engine
					read.Add(int64(n))
				}
			}
		})
	}
	defer reading.Wait()
	defer close(stop)
	eventually(t, "all slow clients are served", func() bool { return counts(t, m).InFlight == slow })

	began := time.Now()
	var highest int64
	var waited []time.Duration
	eventually(t, "the write time-out ends them", func() bool {
		asked := time.Now()
		if code, _, text := generate(t, m, "m", "quick"); code != http.StatusOK {
			t.Errorf("another client: %d %s", code, text)
		}
		waited = append(waited, time.Since(asked))
		highest = max(highest, resident(t, m.program)-memory)
		s := counts(t, m)
		return s.InFlight == 0 && s.Cancelled == slow
	})
	t.Logf("%d slow clients were let go after %v, having read %d bytes; memory grew by %.1f MB; others waited %v in the middle, %v at most",
		slow, time.Since(began).Round(time.Millisecond), read.Load(), float64(highest)/1e6, quantile(waited, .5), quantile(waited, 1))
	if middle := quantile(waited, .5); middle > writeTimeout {
		t.Errorf("another client waited %v, until the slow ones were gone", middle)
	}
	if highest > 64e6 {
		t.Errorf("memory grew by %d bytes for %d clients", highest, slow)
	}
	eventually(t, "nothing is left of them", func() bool { return goroutines(t, m.url) < before+10 })
}

// Without OllamaMax, an Ollama stops answering after about 50 of these clients.
func TestClientsThatLeaveDoNotHangAnOllama(t *testing.T) {
	t.Parallel()
	_, url := startReadyNode(t, "--engine-url", startOllama(t))
	create(t, url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	for i := range 80 {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		r, err := http.NewRequestWithContext(ctx, "POST", url+"/api/generate", strings.NewReader(`{"model":"m","prompt":"Tell me a long story.","options":{"num_predict":50}}`))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatalf("after %d clients that left: %v", i, err)
		}
		_, err = bufio.NewReader(resp.Body).ReadString('\n')
		cancel()
		resp.Body.Close()
		if err != nil {
			t.Fatalf("after %d clients that left: %v", i, err)
		}
	}
}
