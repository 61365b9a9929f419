package httppool

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

const (
	serverURL  = "http://server"
	okResponse = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
)

// inMemory returns a Transport in a synctest bubble, whose connections are served by one function each.
func inMemory(t *testing.T, cfg Config, serve ...func(net.Conn)) *Transport {
	listener, dial := memnet.Endpoint(80)
	go func() {
		defer listener.Close()
		for _, f := range serve {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				f(conn)
			}()
		}
	}()

	cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return dial(ctx, "tcp", addr) }
	c := New(cfg)
	t.Cleanup(func() {
		c.CloseIdleConnections()
		listener.Close()
	})
	return c
}

// respondWith returns a server that sends the same bytes for each request, until the client closes the connection.
func respondWith(response string) func(net.Conn) {
	return func(conn net.Conn) {
		requests := bufio.NewReader(conn)
		for {
			r, err := http.ReadRequest(requests)
			if err != nil {
				return
			}
			_, _ = io.Copy(io.Discard, r.Body)
			_, _ = io.WriteString(conn, response)
		}
	}
}

func TestOnlyTheServersEndOfAnIdleConnectionIsReported(t *testing.T) {
	for name, tc := range map[string]struct {
		serve func(net.Conn)
		want  int64
	}{
		"the server closes it": {func(c net.Conn) { respondOnce(c); time.Sleep(time.Second) }, 1},
		"a late response": {func(c net.Conn) {
			respondOnce(c)
			time.Sleep(time.Second)
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nsecret")
			_, _ = io.Copy(io.Discard, c)
		}, 1},
		"the server announces the end": {respondWith("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok"), 0},
		"it breaks during a request":   {respondThenBreak, 0},
		"the client lets it expire":    {respondWith(okResponse), 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var lost atomic.Int64
				c := inMemory(t, Config{IdleTimeout: time.Minute, Lost: func() { lost.Add(1) }}, tc.serve, respondWith(okResponse))
				for _, pause := range []time.Duration{2 * time.Second, 2 * time.Minute} {
					if got := complete(t, c, post(t, serverURL, "x")); got != "ok" {
						t.Errorf("got the response %q, want ok", got)
					}
					time.Sleep(pause)
					if got := lost.Load(); got != tc.want {
						t.Errorf("after %v, %d connections were reported, want %d", pause, got, tc.want)
					}
				}
			})
		})
	}
}

func TestAStaleConnectionGetsNoRequestAndIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isStale atomic.Bool
		old := func(c net.Conn) {
			respondOnce(c)
			if n, _ := io.Copy(io.Discard, c); n > 0 {
				t.Errorf("the stale connection got %d more bytes, want none", n)
			}
		}
		cfg := Config{Stale: func(net.Conn) bool { return isStale.Swap(false) }, Lost: func() { t.Error("a connection was reported as lost") }}
		c := inMemory(t, cfg, old, respondWith(okResponse))
		complete(t, c, post(t, serverURL, "x"))

		// The server accepts no third connection, so the second one must be kept.
		isStale.Store(true)
		complete(t, c, post(t, serverURL, "x"))
		complete(t, c, post(t, serverURL, "x"))
	})
}

func TestARequestIsNotRepeatedAfterTheFirstByteOfItsResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := inMemory(t, Config{}, func(c net.Conn) {
			respondThenBreak(c)
			_, _ = io.WriteString(c, "H")
		}, respondWith(okResponse))
		complete(t, c, post(t, serverURL, "x"))
		if _, err := c.RoundTrip(post(t, serverURL, "x")); err == nil {
			t.Error("got a response, want an error")
		}
	})
}

func TestARequestGetsNoHeaderOfOursAndItsResponseStaysAsItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Setenv("HTTP_PROXY", "http://proxy.invalid")
		const want = "POST /a HTTP/1.1\r\nHost: server\r\nContent-Length: 1\r\nA: 1\r\n\r\nx"
		c := inMemory(t, Config{}, func(c net.Conn) {
			time.Sleep(time.Second)
			got := make([]byte, 1000)
			if n, _ := c.Read(got); string(got[:n]) != want {
				t.Errorf("the server got %q, want %q", got[:n], want)
			}
			_, _ = io.WriteString(c, "HTTP/1.1 307 Moved\r\nLocation: /b\r\nContent-Encoding: gzip\r\nContent-Length: 3\r\n\r\nraw")
		})
		r := post(t, serverURL+"/a", "x")
		r.Header.Set("A", "1")
		if got := complete(t, c, r); got != "raw" || len(r.Header) != 1 {
			t.Errorf("got the body %q and the caller's header %v, want both unchanged", got, r.Header)
		}
	})
}

func TestARefusalArrivesAlthoughTheServerReadsNothing(t *testing.T) {
	for _, size := range []int{1, 4 << 20} {
		synctest.Test(t, func(t *testing.T) {
			c := inMemory(t, Config{}, func(c net.Conn) {
				_, _ = io.WriteString(c, "HTTP/1.1 401 No\r\nContent-Length: 3\r\n\r\nno!")
				_ = c.(interface{ SetLinger(int) error }).SetLinger(0)
			})
			// The refusal arrives before the request is sent.
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { synctest.Wait() }})
			r := post(t, serverURL, strings.Repeat("x", size)).WithContext(ctx)
			if got := complete(t, c, r); got != "no!" {
				t.Errorf("with %d bytes: got %q, want the refusal", size, got)
			}
		})
	}
}

func TestClosingABodyEndsASilentResponseAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed := make(chan time.Time)
		c := inMemory(t, Config{}, func(c net.Conn) {
			respondWith("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")(c)
			closed <- time.Now()
		})
		resp, err := c.RoundTrip(post(t, serverURL, "x"))
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		began := time.Now()
		resp.Body.Close()
		if took := (<-closed).Sub(began); took > 0 {
			t.Errorf("the connection was closed after %v, want at once", took)
		}
	})
}

func TestADeadlineDuringTheDialIsADialError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{Dial: func(ctx context.Context, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		// The bubble fails unless this ends the dial.
		defer c.CloseIdleConnections()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.RoundTrip(post(t, serverURL, "x").WithContext(ctx))
		if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" || !op.Timeout() {
			t.Errorf("got %v, want a dial's timeout", err)
		}
	})
}

func TestACancelledRequestReturnsAfterItsLastInterimResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := inMemory(t, Config{}, respondWith(strings.Repeat("HTTP/1.1 102 Processing\r\n\r\n", 5)))
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		var reported atomic.Int64
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(int, textproto.MIMEHeader) error {
			time.Sleep(time.Second)
			reported.Add(1)
			return nil
		}})

		_, err := c.RoundTrip(post(t, serverURL, "x").WithContext(ctx))
		before := reported.Load()
		time.Sleep(time.Minute)
		if after := reported.Load(); err == nil || before == 0 || after != before {
			t.Errorf("got %v after %d reports, and %d later ones, want an error and no later report", err, before, after-before)
		}
	})
}

// slowToClose is like a stream to a node that has stopped reading.
type slowToClose struct{ net.Conn }

func (c slowToClose) Close() error {
	time.Sleep(10 * time.Second)
	return c.Conn.Close()
}

func TestASlowCloseHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		go respondWith(okResponse)(far)
		c := New(Config{Dial: func(context.Context, string) (net.Conn, error) { return slowToClose{near}, nil }})
		complete(t, c, post(t, serverURL, "x"))

		began := time.Now()
		c.CloseIdleConnections()
		if took := time.Since(began); took > 0 {
			t.Errorf("closing took %v, want no time", took)
		}
		time.Sleep(time.Minute)
	})
}
