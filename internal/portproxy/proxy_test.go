//go:build linux

package portproxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// pc is a proxy with a stand-in for Ollama. Its node is not running at first.
type pc struct {
	*Proxy
	t      *testing.T
	ollama *httptest.Server

	mu    sync.Mutex
	acted map[string][]string // by whom, for each path
}

func newPC(t *testing.T, onLoopback bool) *pc {
	// The path of a socket is too short for the name of a test.
	dir, err := os.MkdirTemp("", "port")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })

	p := &pc{t: t, acted: map[string][]string{}}
	p.ollama = httptest.NewServer(p.echo("ollama"))
	t.Cleanup(p.ollama.Close)
	p.Proxy = New(Config{
		Log: slog.New(slog.DiscardHandler), NodeSocket: filepath.Join(dir, "node"), Ollama: p.ollama.Listener.Addr().String(),
		OnLoopback: onLoopback,
	})
	p.node.timeout = time.Hour
	return p
}

// echo acts on a request, and responds with what it has seen. The header X-Crash makes the node end without a response.
func (p *pc) echo(who string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		p.acted[r.URL.Path] = append(p.acted[r.URL.Path], who)
		p.mu.Unlock()
		if who == "node" && r.Header.Get("X-Crash") != "" {
			panic(http.ErrAbortHandler)
		}

		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %x from %s %s to %s%s %v", who, sha256.Sum256(body), r.RemoteAddr, r.Proto, r.Host, r.RequestURI, r.Header)
	}
}

// startNode starts a node. around runs each offer, and may delay it.
func (p *pc) startNode(h http.Handler, around func(offer func())) *http.Server {
	l, err := Listen(p.cfg.NodeSocket)
	if err != nil {
		p.t.Fatal(err)
	}
	serving := make(chan struct{})
	s := &http.Server{BaseContext: func(net.Listener) context.Context { close(serving); return context.Background() }}
	Accept(s, h, p.echo("exposed node"))
	if accept := s.Handler; around != nil {
		s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { around(func() { accept.ServeHTTP(w, r) }) })
	}
	go s.Serve(l)
	<-serving
	p.t.Cleanup(func() { s.Close() })
	return s
}

func (p *pc) send(r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, r)
	return w
}

func TestEachRequestIsActedOnOnceWhateverBecomesOfTheNode(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	p := newPC(t, true)
	node := p.startNode(p.echo("node"), nil)
	for i := range 150 {
		sizes := []int{0, 1, 5000, maxReadAhead - 1, maxReadAhead, maxReadAhead + 1, 1 << 20}
		body := make([]byte, sizes[random.IntN(len(sizes))])
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(body)
		r := httptest.NewRequest(http.MethodPost, fmt.Sprint("/", i), bytes.NewReader(body))
		if random.IntN(2) == 0 {
			r.ContentLength = -1
			r.TransferEncoding = []string{"chunked"}
		}

		fate := []string{"runs", "crashes after accepting", "is stopped", "crashes before accepting", "is frozen"}[random.IntN(5)]
		want := "ollama"
		thaw := func() {}
		switch fate {
		case "runs":
			want = "node"
		case "crashes after accepting":
			want = "node"
			r.Header.Set("X-Crash", "1")
		case "is stopped":
			node.Close()
		case "crashes before accepting":
			node.Close()
			started := make(chan *http.Server, 1)
			started <- p.startNode(p.echo("node"), func(func()) { (<-started).Close() })
		case "is frozen":
			node.Close()
			thawed := make(chan struct{})
			node = p.startNode(p.echo("node"), func(offer func()) { <-thawed; offer() })
			p.node.timeout = 10 * time.Millisecond
			thaw = func() { close(thawed); _ = node.Shutdown(t.Context()) }
		}

		w := p.send(r)
		thaw()
		isWhole := strings.HasPrefix(w.Body.String(), fmt.Sprintf("%s %x", want, sha256.Sum256(body)))
		if fate == "crashes after accepting" {
			isWhole = w.Code == http.StatusBadGateway
		}
		p.mu.Lock()
		acted := strings.Join(p.acted[r.URL.Path], " and ")
		p.mu.Unlock()
		if isMarked := w.Header().Get(BypassHeader) != ""; acted != want || !isWhole || isMarked != (want == "ollama") {
			t.Fatalf("request %d of %d bytes to a node that %s: got %d %s, acted on by %s, want %s", i, len(body), fate, w.Code, w.Body, acted, want)
		}

		// A restart leaves the proxy with closed connections.
		p.node.timeout = time.Hour
		if fate != "runs" || random.IntN(2) == 0 {
			node.Close()
			node = p.startNode(p.echo("node"), nil)
		}
	}
}

func TestTheNodeSeesTheCallerAsIfThereWereNoProxy(t *testing.T) {
	for onLoopback, who := range map[bool]string{true: "node", false: "exposed node"} {
		p := newPC(t, onLoopback)
		p.startNode(p.echo("node"), nil)
		r := httptest.NewRequest(http.MethodGet, "http://nas.example/a%2Fb?c;d", nil)
		r.Proto, r.ProtoMinor = "HTTP/1.0", 0
		r.Header.Set(callerHeader, "127.0.0.1:1 HTTP/1.1 network")
		r.Header.Set("X-Forwarded-For", "192.0.2.7")

		want := fmt.Sprintf("%s %x from 192.0.2.1:1234 HTTP/1.0 to nas.example/a%%2Fb?c;d map[X-Forwarded-For:[192.0.2.7]]", who, sha256.Sum256(nil))
		if got := p.send(r).Body.String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestOllamasLoopbackRoutesAreClosedToTheNetwork(t *testing.T) {
	p := newPC(t, false)
	for _, path := range []string{"/api/codex/v1/responses", "/api/%63odex/x", "/api%2Fcodex/x", "/api/codex/%2e%2e/x", "//api/x/../codex/x"} {
		for caller, want := range map[string]int{"192.0.2.1:1": 403, "[2001:db8::1]:1": 403, "127.0.0.1:1": 200, "[::1]:1": 200} {
			r := httptest.NewRequest(http.MethodPost, "http://localhost"+path, nil)
			r.RemoteAddr = caller
			if got := p.send(r).Code; got != want {
				t.Errorf("%s from %s: got %d, want %d", path, caller, got, want)
			}
		}
	}
}

func TestACommandForTheClustersNameDoesNotBypassTheNode(t *testing.T) {
	p := newPC(t, false)
	for url, want := range map[string]int{
		"http://ollamamax.local:11434/api/delete": 503,
		"http://OllamaMax.local./api/pull":        503,
		"http://ollamamax.local:11434/api/chat":   200,
		"http://pc.local:11434/api/delete":        200,
		"http://ollamamax.local.example/api/copy": 200,
		"http://x.ollamamax.local/api/create":     200,
	} {
		if got := p.send(httptest.NewRequest(http.MethodPost, url, nil)); got.Code != want {
			t.Errorf("%s: got %d %s, want %d", url, got.Code, got.Body, want)
		}
	}
}

func TestWithoutNodeAndOllamaARequestFailsWithAdvice(t *testing.T) {
	p := newPC(t, true)
	p.ollama.Close()
	w := p.send(httptest.NewRequest(http.MethodPost, "/api/chat", nil))
	if w.Code != http.StatusBadGateway || !strings.Contains(w.Body.String(), "systemctl status") {
		t.Errorf("got %d %s, want 502 with advice", w.Code, w.Body)
	}

	port := httptest.NewServer(p)
	defer port.Close()
	if response, err := port.Client().Get(port.URL); err == nil {
		t.Errorf("got %s for a health check, want no response", response.Status)
	}
}

func TestARetiringProxyServesUntilItsLastClientHasLeft(t *testing.T) {
	p := newPC(t, true)
	cancelled := make(chan struct{}, 2)
	p.startNode(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "first token")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		cancelled <- struct{}{}
	}), nil)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	retire, ended := make(chan struct{}), make(chan error)
	go func() { ended <- p.Serve(t.Context(), l, retire) }()

	stream := func() io.Closer {
		response, err := http.Get("http://" + l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(response.Body).ReadString('\n'); err != nil {
			t.Fatalf("got %q and %v, want the first token", line, err)
		}
		return response.Body
	}
	first := stream()
	retire <- struct{}{}
	second := stream()
	if len(cancelled) > 0 {
		t.Error("got a cancelled response, want both to run")
	}

	for _, client := range []io.Closer{first, second} {
		client.Close()
		<-cancelled
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
