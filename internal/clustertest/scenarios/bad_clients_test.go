package scenarios

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

// tcpConn has the methods that a simulated connection shares with a *net.TCPConn.
type tcpConn interface {
	net.Conn
	CloseWrite() error
	SetLinger(seconds int) error
}

// dial opens a connection to a node's API, and sends text as it is.
func dial(t *testing.T, n *clustertest.Node, text string) tcpConn {
	t.Helper()
	conn, err := n.Host.Dial(t.Context(), "tcp", strings.TrimPrefix(n.URL(), "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, text); err != nil {
		t.Fatal(err)
	}
	return conn.(tcpConn)
}

// post returns an HTTP/1.1 request with the given Content-Length, which may be wrong.
func post(path string, length int, body string) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", path, length, body)
}

// responseOn reads the response to what was sent on a connection.
func responseOn(conn net.Conn, limit time.Duration) clustertest.Response {
	_ = conn.SetReadDeadline(time.Now().Add(limit)) // if the connection is closed, reading fails too
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return clustertest.Response{Err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return clustertest.Response{Status: resp.StatusCode, Body: string(body), Err: err}
}

func TestABodyOverTheLimitIsRefusedClearly(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, func(s *clustertest.Setup) { s.Config.Gateway.MaxBodyBytes = 2048 })[0]
		big := `{"model":"m","prompt":"` + strings.Repeat("x", 4000) + `"}`
		for path, want := range map[string]string{
			"/api/generate":        `{"error":"request body is larger than 2048 bytes`,
			"/v1/chat/completions": `{"error":{"message":"request body is larger`,
			"/v1/messages":         `{"type":"error","error":{"type":"invalid_request_error","message":"request body is larger`,
		} {
			chunked := fmt.Sprintf("POST %s HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", path, len(big), big)
			for _, r := range []clustertest.Response{n.Ask("POST", path, big), responseOn(dial(t, n, chunked), atOnce)} {
				if r.Status != 413 || !strings.HasPrefix(r.Body, want) {
					t.Errorf("%s: %v", path, r)
				}
			}
		}
	})
}

func TestLargeHeadersAndAChatWithManyPhotosAreAccepted(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry := c.Start(2, clustertest.Only("a", clustertest.Models("other")))[0]
		servedBy(t, "b", entry.Ask("POST", "/api/generate", `{"model":"m","prompt":"x"}`, "Cookie", strings.Repeat("c", 500_000)))

		// The body is announced, but not sent. The node would refuse it at once.
		const withPhotos = "POST /api/chat HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 140000000\r\n\r\n"
		if r := responseOn(dial(t, entry, withPhotos), atOnce); r.Status != http.StatusContinue {
			t.Errorf("got %v, want to be asked for the body", r)
		}
	})
}

func TestABodyThatANodeCannotHoldGoesToAnother(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry, _ := startWithAFavourite(c, func(s *clustertest.Setup) { s.Config.Gateway.BodyBudgetBytes = 1 << 20 })
		r := entry.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","padding":"`+strings.Repeat("x", 40<<20)+`"}`)
		servedBy(t, entry.Name, r)
		if r.Took > 5*time.Second {
			t.Errorf("the response took %v, want no wait for the node that has refused it", r.Took)
		}
	})
}

// countTruncatedBlobs makes the engine read uploads, and count those that break off. An Ollama would keep the others.
func countTruncatedBlobs(count *atomic.Int64) clustertest.Option {
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(engine http.Handler) http.Handler {
			routes := http.NewServeMux()
			routes.Handle("/", engine)
			routes.HandleFunc("POST /api/blobs/", func(w http.ResponseWriter, r *http.Request) {
				if _, err := io.Copy(io.Discard, r.Body); err != nil {
					count.Add(1)
					http.Error(w, err.Error(), http.StatusInternalServerError)
				}
			})
			return routes
		}
	}
}

func TestABodyThatLiesAboutItsLengthIsRefusedAndReachesNoEngine(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const (
			timeout = time.Second
			blob    = "/api/blobs/sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824" // of "hello"
		)
		var truncated atomic.Int64
		n := c.Start(1, countTruncatedBlobs(&truncated), func(s *clustertest.Setup) { s.Config.Gateway.Timeouts.Read = timeout })[0]
		before := goroutines()
		for _, tc := range []struct {
			name    string
			length  int
			hangsUp bool // after the body; else it waits for what the node does
			within  time.Duration
		}{
			{"longer, and the client hangs up", len(anyRoute) + 1000, true, 0},
			{"longer, and the client waits", len(anyRoute) + 1000, false, timeout},
			{"far longer", 100 << 20, false, timeout},
			{"shorter", len(anyRoute) - 20, false, 0},
		} {
			for path, start := range clienttest.ErrorStart {
				conn := dial(t, n, post(path, tc.length, anyRoute))
				if tc.hangsUp {
					_ = conn.CloseWrite() // if it fails, so does reading
				}
				r := responseOn(conn, tc.within+atOnce)
				if r.Status != 400 || !strings.HasPrefix(r.Body, start) || !json.Valid([]byte(r.Body)) {
					t.Errorf("%s: %s: %v", tc.name, path, r)
				}
			}
		}
		// The node streams an upload to the engine, which notices that the end is missing.
		dial(t, n, post(blob, 5+1000, "hello"))
		leaving := dial(t, n, post(blob, 5+1000, "hello"))
		time.Sleep(atOnce)
		leaving.Close()
		// Routes without a body do not wait for it either.
		expect(t, http.StatusMethodNotAllowed, responseOn(dial(t, n, post("/api/tags", 1000, "{")), timeout+atOnce))
		for _, path := range clienttest.Routes { // the control
			expect(t, 200, n.Ask("POST", path, anyRoute))
		}
		if asked := n.Engine.Stats().Requests; int(asked) != len(clienttest.Routes) {
			t.Errorf("the engine was asked %d times, want only the bodies that were whole", asked)
		}
		awaitNothingLeft(t, c, before)
		if got := truncated.Load(); got != 2 {
			t.Errorf("the engine has noticed the missing end of %d uploads of 2", got)
		}
	})
}

func TestAClientThatLiesOrLeavesHurtsNobody(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const gap = 20 * time.Millisecond
		n := c.Start(1, tokenGap(gap), func(s *clustertest.Setup) { s.Engine.Slots = 1 })[0]
		for _, text := range []string{
			post("/api/generate", 1000, `{"model":"m"}`),
			"POST /api/generate HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99999999999999999999\r\n\r\n{}",
			"POST /api/generate HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nnonsense\r\n",
			"POST /api/generate HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
			"GET /api/tags HTTP/1.1\r\n",
			"\x16\x03\x01\x02\x00\x01\x00",
		} {
			dial(t, n, text).Close()
		}
		// When a client leaves, the only slot is free after the few tokens that make it safe to disconnect.
		const endless = `{"model":"m","prompt":"x","options":{"num_predict":100000}}`
		for range 3 {
			conn := dial(t, n, post("/api/generate", len(endless), endless))
			if _, err := io.ReadFull(conn, make([]byte, 500)); err != nil {
				t.Fatal(err)
			}
			conn.Close()
		}
		if took := expect(t, 200, n.Generate("m", "x")).Took; took > (3+7)*gap+atOnce {
			t.Errorf("eight tokens took %v: an abandoned response held the slot", took)
		}
	})
}

func TestTheEngineStopsForAClientThatVanishes(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		// One engine is slow before the first token, the other one between tokens.
		nodes := c.Start(2,
			clustertest.Only("a", clustertest.Models("at-a"), func(s *clustertest.Setup) { s.Engine.FirstToken = 5 * time.Minute }),
			clustertest.Only("b", clustertest.Models("at-b"), tokenGap(20*time.Millisecond)))
		before := goroutines()
		vanish := func(entry, holder *clustertest.Node, p clienttest.Prompt, linger int) {
			what := fmt.Sprintf("%s at %s, served by %s, stream %v, linger %d", p.Path, entry.Name, holder.Name, p.Stream, linger)
			cancelled := holder.Engine.Stats().Cancelled
			conn := dial(t, entry, post(p.Path, len(p.Body), p.Body))
			if holder.Name == "b" && p.Stream {
				if _, err := io.ReadFull(conn, make([]byte, 1000)); err != nil {
					t.Fatal(what, err)
				}
			}
			c.AwaitWithin(atOnce, "the engine's work on "+what, func() bool { return holder.Engine.Stats().InFlight == 1 })
			_ = conn.SetLinger(linger) // it is open
			conn.Close()
			c.AwaitWithin(politeStop, "the engine's stop of "+what, func() bool {
				s := holder.Engine.Stats()
				return s.InFlight == 0 && s.Waiting == 0 && s.Cancelled == cancelled+1
			})
		}
		for _, entry := range nodes {
			for _, holder := range nodes {
				for _, path := range clienttest.Routes {
					for _, stream := range []bool{true, false} {
						p := clienttest.NewPrompt("", path, "at-"+holder.Name, "x", 100_000, stream)
						vanish(entry, holder, p, -1) // closes
						vanish(entry, holder, p, 0)  // resets
					}
				}
			}
		}
		awaitNothingLeft(t, c, before)
	})
}

func TestAnImpatientClientDoesNotBlameTheEngine(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, func(s *clustertest.Setup) {
			s.WrapEngine = func(engine http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					time.Sleep(5 * time.Millisecond) // longer than the client waits
					engine.ServeHTTP(w, r)
				})
			}
		})[0]
		for range 20 {
			n.Ask("DELETE", "/api/delete", `{"model":"nope"}`, "X-Deadline", "2ms")
			expect(t, 200, n.Ask("GET", "/readyz", ""))
			expect(t, 504, n.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","stream":false}`, "X-Deadline", "2ms"))
			expect(t, 200, n.Ask("GET", "/readyz", ""))
		}
		r := n.Ask("POST", "/api/generate", `{"model":"m"}`, "X-Deadline", "soon")
		if r.Status != 400 || !strings.Contains(r.Body, "such as 30s") {
			t.Error(r)
		}
		expect(t, 504, n.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","stream":false}`, "X-Deadline", "1ns"))
	})
}

func TestInternalHeadersOfAClientAreDropped(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var seen atomic.Pointer[http.Header]
		n := c.Start(1, func(s *clustertest.Setup) {
			s.WrapEngine = func(engine http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/api/generate" {
						seen.Store(&r.Header)
					}
					engine.ServeHTTP(w, r)
				})
			}
		})[0]
		r := n.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","stream":false}`,
			"X-Ollamamax-Refused", "yes", "X-Ollamamax-Node", "evil", "X-Ollamamax-Anything", "1")
		servedBy(t, "a", r)
		if r.Header.Get("X-Ollamamax-Anything") != "" {
			t.Errorf("the client received %v", r.Header)
		}
		for key := range *seen.Load() {
			if strings.HasPrefix(key, "X-Ollamamax-") {
				t.Errorf("the engine received %s", key)
			}
		}
	})
}

func TestSilentConnectionsDoNotExhaustTheConnectionLimit(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const places = 20
		n := c.Start(1, func(s *clustertest.Setup) { s.Config.API.MaxConnections = places })[0]
		for range 10 * places {
			dial(t, n, "")
		}
		if took := expect(t, 200, n.Generate("m", "hello")).Took; took > atOnce {
			t.Errorf("a real client waited %v", took)
		}
	})
}

func TestTheClustersReadTimeoutTakesEffectAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2)
		change := map[string]string{"name": "gateway.timeouts.read", "value": "3s"}
		if err := nodes[0].API().Call(t.Context(), "PATCH", "/api/v1/cluster/config", change, new(any)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		conn := dial(t, nodes[1], post("/api/chat", len(anyRoute)+1000, anyRoute))
		expect(t, 400, responseOn(conn, 3*time.Second+atOnce))
	})
}
