package httppool

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// countingClient returns a Transport and the number of its connections.
func countingClient(t *testing.T) (*Transport, *atomic.Int64) {
	t.Helper()
	var dialed atomic.Int64
	c := New(Config{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
		dialed.Add(1)
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}})
	t.Cleanup(c.CloseIdleConnections)
	return c, &dialed
}

func post(t *testing.T, url, text string) *http.Request {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "POST", url, strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// serveInMemory starts a server in a synctest bubble. It returns a Transport, the number of its connections, and the server's own dial
// function. Only the bubble's clock makes that number exact: net/http drops a connection whose writer was not scheduled for 50 ms.
func serveInMemory(t *testing.T, handler http.HandlerFunc) (*Transport, *atomic.Int64, netx.DialFunc) {
	listener, dial := memnet.Endpoint(80)
	server := &http.Server{Handler: handler}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })

	var dialed atomic.Int64
	c := New(Config{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
		dialed.Add(1)
		return dial(ctx, "tcp", addr)
	}})
	t.Cleanup(c.CloseIdleConnections)
	return c, &dialed, dial
}

func TestRequestsAndResponsesAreLikeThoseOfNetHTTP(t *testing.T) {
	synctest.Test(t, compareWithNetHTTP)
}

func compareWithNetHTTP(t *testing.T) {
	ours, dialed, dial := serveInMemory(t, func(w http.ResponseWriter, r *http.Request) {
		text, err := io.ReadAll(r.Body)
		w.Header().Set("X-Seen", fmt.Sprint(r.Method, " ", r.URL, " ", r.Host, " ", r.Header["A"], " ", r.ContentLength, " ", len(text), " ", err, " ", r.UserAgent()))
		switch r.URL.Path {
		case "/length":
			w.Header().Set("Content-Length", "5")
		case "/empty":
			w.WriteHeader(http.StatusNoContent)
			return
		case "/stream":
			for i := range 5 {
				fmt.Fprintln(w, i)
				_ = http.NewResponseController(w).Flush()
			}
		}
		_, _ = w.Write([]byte("hello"))
	})
	theirs := &http.Transport{DialContext: dial, DisableCompression: true}
	defer theirs.CloseIdleConnections()
	for i := range 3 {
		for _, path := range []string{"/", "/length", "/empty", "/stream", "/a%2fb?x=%20y&z"} {
			for _, method := range []string{"GET", "POST", "HEAD", "DELETE"} {
				for _, size := range []int{0, 10, 100_000} {
					for _, known := range []bool{true, false} {
						make := func() *http.Request {
							r := post(t, serverURL+path, strings.Repeat("x", size))
							r.Method = method
							r.Header["A"], r.Header["User-Agent"] = []string{"1", "2"}, []string{""}
							if !known && size > 0 {
								r.ContentLength = -1
							}
							if size == 0 {
								r.Body = nil
							}
							return r
						}
						read := func(rt http.RoundTripper) string {
							resp, err := rt.RoundTrip(make())
							if err != nil {
								t.Fatalf("%s %s: %v", method, path, err)
							}
							defer resp.Body.Close()
							text, err := io.ReadAll(resp.Body)
							return fmt.Sprint(resp.StatusCode, resp.ContentLength, resp.Header["X-Seen"], string(text), err)
						}
						if got, want := read(ours), read(theirs); got != want {
							t.Errorf("%d: %s %s with %d bytes:\n%s\nwant\n%s", i, method, path, size, got, want)
						}
					}
				}
			}
		}
	}
	if n := dialed.Load(); n != 1 {
		t.Errorf("%d connections for one request after the other", n)
	}
}

func TestManyAtOnceShareConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dialed, _ := serveInMemory(t, func(w http.ResponseWriter, r *http.Request) {
			// Every dial ends before the first response. A request that took another's connection meanwhile would dial again.
			time.Sleep(time.Millisecond)
			_, _ = io.Copy(w, r.Body)
		})
		var all sync.WaitGroup
		for i := range 32 {
			all.Go(func() {
				for j := range 100 {
					text := fmt.Sprint(i, " ", j)
					resp, err := c.RoundTrip(post(t, serverURL, text))
					if err != nil {
						t.Error(err)
						return
					}
					got, err := io.ReadAll(resp.Body)
					if err != nil || string(got) != text {
						t.Errorf("sent %q, got %q, %v", text, got, err)
					}
				}
			})
		}
		all.Wait()
		if n := dialed.Load(); n != 32 {
			t.Errorf("got %d connections for 32 clients, want 32", n)
		}
	})
}

// scriptedServer serves each connection with the next function.
func scriptedServer(t *testing.T, serve ...func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for _, f := range serve {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer conn.Close()
				f(conn)
			})
		}
	})
	t.Cleanup(func() { l.Close(); running.Wait() })
	return "http://" + l.Addr().String()
}

func respondOnce(conn net.Conn) {
	if _, err := http.ReadRequest(bufio.NewReader(conn)); err != nil {
		return
	}
	_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
}

func TestAnIdleConnectionThatTheServerClosedIsReplaced(t *testing.T) {
	url := scriptedServer(t, respondOnce, respondOnce, respondOnce)
	c, dialed := countingClient(t)
	for range 3 {
		resp, err := c.RoundTrip(post(t, url, "body"))
		if err != nil {
			t.Fatal(err)
		}
		if text, err := io.ReadAll(resp.Body); string(text) != "ok" || err != nil {
			t.Fatalf("%q %v", text, err)
		}
	}
	if n := dialed.Load(); n != 3 {
		t.Errorf("%d connections", n)
	}
}

// respondThenBreak serves one request, reads another and closes the connection, like a server that is stopped.
func respondThenBreak(conn net.Conn) {
	requests := bufio.NewReader(conn)
	r, err := http.ReadRequest(requests)
	if err != nil {
		return
	}
	_, _ = io.Copy(io.Discard, r.Body)
	_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
	_, _ = http.ReadRequest(requests)
}

func TestARequestIsRepeatedIfAReusedConnectionBreaks(t *testing.T) {
	for name, change := range map[string]func(*http.Request){
		"a POST":                    func(*http.Request) {},
		"a POST without a body":     func(r *http.Request) { r.Body, r.GetBody, r.ContentLength = nil, nil, 0 },
		"a POST with an empty body": func(r *http.Request) { r.Body, r.GetBody, r.ContentLength = http.NoBody, nil, 0 },
		"a GET":                     func(r *http.Request) { r.Method, r.Body, r.GetBody, r.ContentLength = "GET", nil, nil, 0 },
	} {
		c, dialed := countingClient(t)
		url := scriptedServer(t, respondThenBreak, respondOnce)
		complete(t, c, post(t, url, "body"))
		r := post(t, url, "body")
		change(r)
		if got := complete(t, c, r); got != "ok" || dialed.Load() != 2 {
			t.Errorf("%s: got %q on connection %d, want ok on the second", name, got, dialed.Load())
		}
	}
}

// complete sends a request, and returns the body of its response.
func complete(t *testing.T, c *Transport, r *http.Request) string {
	t.Helper()
	resp, err := c.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestBrokenHTTPGivesAClearError(t *testing.T) {
	for _, tc := range []struct{ sent, want string }{
		{"", "^send request: unexpected EOF$"},
		{"HTTP/1.1 200 OK\r\n", "^read response: .*unexpected EOF$"},
		{"\x00\xff garbage\r\n\r\n", "^read response: .*malformed HTTP"},
		{strings.Repeat("HTTP/1.1 103 Early Hints\r\n\r\n", 50), "^read response: .*unexpected EOF$"},
	} {
		c, dialed := countingClient(t)
		url := scriptedServer(t, func(conn net.Conn) {
			// Without reading the request, the server would reset the connection and lose its response.
			if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				_, _ = io.WriteString(conn, tc.sent)
			}
		})
		_, err := c.RoundTrip(post(t, url, "x"))
		if !regexp.MustCompile(tc.want).MatchString(fmt.Sprint(err)) || dialed.Load() != 1 {
			t.Errorf("after %.30q: got %v on connection %d, want %s on the first", tc.sent, err, dialed.Load(), tc.want)
		}
	}

	c, _ := countingClient(t)
	resp, err := c.RoundTrip(post(t, scriptedServer(t, func(c net.Conn) {
		if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhalf")
		}
	}), ""))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("half a body: %v", err)
	}
}

func TestTheContextEndsAnExchangeAtAnyPoint(t *testing.T) {
	hang, came := make(chan struct{}), make(chan struct{}, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		came <- struct{}{}
		if r.URL.Path == "/body" {
			fmt.Fprintln(w, "begun")
			_ = http.NewResponseController(w).Flush()
		}
		select {
		case <-hang:
		case <-r.Context().Done(): // the connection is closed: the work is stopped
		}
	}))
	defer server.Close()
	defer close(hang)
	c, _ := countingClient(t)
	why := errors.New("why")
	for _, path := range []string{"/header", "/body"} {
		ctx, cancel := context.WithCancelCause(t.Context())
		r := post(t, server.URL+path, "x").WithContext(ctx)
		if path == "/header" {
			go func() { <-came; cancel(why) }()
			if _, err := c.RoundTrip(r); !errors.Is(err, why) {
				t.Errorf("%v", err)
			}
			continue
		}
		resp, err := c.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		cancel(why)
		if _, err := io.ReadAll(resp.Body); err == nil {
			t.Error("the body ended well")
		}
		resp.Body.Close()
	}
}

func TestClosingABodyEarlyClosesItsConnection(t *testing.T) {
	stopped := make(chan struct{}, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for r.Context().Err() == nil {
			if _, err := fmt.Fprintln(w, "more"); err != nil {
				break
			}
			_ = http.NewResponseController(w).Flush()
		}
		stopped <- struct{}{}
	}))
	defer server.Close()
	c, dialed := countingClient(t)
	for range 2 {
		resp, err := c.RoundTrip(post(t, server.URL, "x"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := resp.Body.Read(make([]byte, 4)); err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		<-stopped
	}
	if n := dialed.Load(); n != 2 {
		t.Errorf("%d connections", n)
	}
}

func TestConnectionsAreNotReusedIfTheyMustNotBe(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/close" {
			w.Header().Set("Connection", "close")
		}
		fmt.Fprint(w, r.Header["Connection"], r.Close)
	}))
	defer server.Close()
	for name, change := range map[string]func(*http.Request){
		"told by the other side": func(r *http.Request) { r.URL.Path = "/close" },
		"told by the caller":     func(r *http.Request) { r.Close = true },
		"a streamed body":        func(r *http.Request) { r.GetBody = nil },
	} {
		c, dialed := countingClient(t)
		for range 3 {
			r := post(t, server.URL, "x")
			change(r)
			resp, err := c.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
		if n := dialed.Load(); n != 3 {
			t.Errorf("%s: %d connections for three requests", name, n)
		}
	}
}

func TestAResponseBeforeTheEndOfTheRequestCounts(t *testing.T) {
	url := scriptedServer(t, func(c net.Conn) {
		_, _ = bufio.NewReader(c).ReadString('\n')
		_, _ = io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\nConnection: close\r\n\r\nno!")
		_ = c.(*net.TCPConn).CloseWrite()
		_, _ = io.Copy(io.Discard, c) // until the client has read the response
	})
	c, _ := countingClient(t)
	resp, err := c.RoundTrip(post(t, url, strings.Repeat("x", 8<<20)))
	if err != nil {
		t.Fatal(err)
	}
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != 413 || string(text) != "no!" {
		t.Errorf("%d %q", resp.StatusCode, text)
	}
}
