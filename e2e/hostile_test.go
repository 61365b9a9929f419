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
	"testing"
	"time"

	"github.com/shirou/gopsutil/v4/process"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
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
func responseOn(conn net.Conn) (status int, text string, err error) {
	if err := conn.SetReadDeadline(time.Now().Add(patience)); err != nil {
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
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	_, node := startReadyNode(t, "--engine-url", startFake(t), "--config", configured(t, "gateway: {timeouts: {read: 1s}}\n"))
	began := time.Now()
	status, text, err := responseOn(dial(t, node, post("/nowhere", 1000, "{")))
	checkFigure(t, "the refusal", time.Since(began), 10*time.Second)
	if err != nil || status != http.StatusNotFound {
		t.Errorf("%d %s %v", status, text, err)
	}
}

// slowClients is how many clients startSlowClients starts.
const slowClients = 8

// nodeWithTimeouts starts a node with these settings of gateway.timeouts, and loads its model m.
func nodeWithTimeouts(t *testing.T, timeouts string) *member {
	t.Helper()
	m := fakeMember(t, "a", "m")
	m.args = append(m.args, "--config", configured(t, "gateway: {timeouts: {"+timeouts+"}}\nengine: {slots: 64}\n"))
	form(t, m)
	ask(t, "POST", m.url+"/api/generate", `{"model":"m","prompt":"warm","stream":false}`)
	return m
}

// startSlowClients starts clients that read one byte a second of an endless response, until the test ends.
func startSlowClients(t *testing.T, m *member) {
	t.Helper()
	const body = `{"model":"m","prompt":"x","stream":true,"options":{"num_predict":100000000}}`
	for range slowClients {
		conn := dial(t, m.url, post("/api/generate", len(body), body))
		if err := conn.SetReadBuffer(4096); err != nil {
			t.Fatal(err)
		}
		go func() {
			for t.Context().Err() == nil {
				time.Sleep(time.Second)
				_, _ = conn.Read(make([]byte, 1)) // the end is seen at the engine
			}
		}()
	}
}

func TestClientsThatReadOneByteASecondHoldUpNobody(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	m := nodeWithTimeouts(t, "write: 1h")
	startSlowClients(t, m)
	eventually(t, "all slow clients are served", func() bool { return counts(t, m).InFlight == slowClients })

	// The buffers of the slow clients fill up meanwhile.
	for range 10 {
		time.Sleep(300 * time.Millisecond)
		if _, err := complete(m.url+"/api/generate", `{"model":"m","prompt":"quick","options":{"num_predict":8}}`); err != nil {
			t.Fatalf("another client got %v, want its response", err)
		}
	}
	if gone := counts(t, m).Cancelled; gone > 0 {
		t.Errorf("%d slow clients were gone before the others were served, want none", gone)
	}
}

func TestClientsThatReadOneByteASecondAreLetGo(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	m := nodeWithTimeouts(t, "write: 3s")
	before, memory := goroutines(t, m.url), resident(t, m.program)
	began := time.Now()
	startSlowClients(t, m)

	var highest int64
	eventually(t, "the write timeout ends them", func() bool {
		highest = max(highest, resident(t, m.program)-memory)
		s := counts(t, m)
		return s.InFlight == 0 && s.Cancelled == slowClients
	})
	checkFigure(t, "letting them go", time.Since(began), 30*time.Second)
	if highest > 64e6 {
		t.Errorf("memory grew by %d bytes for %d clients, want at most 64 MB", highest, slowClients)
	}
	eventually(t, "nothing is left of them", func() bool { return goroutines(t, m.url) < before+10 })
}

// Without OllamaMax, an Ollama stops answering after about 50 of these clients.
func TestClientsThatLeaveDoNotHangAnOllama(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	_, url := startReadyNode(t, "--engine-url", startOllama(t))
	create(t, url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	for i := range 80 {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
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
