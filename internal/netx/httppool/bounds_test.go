package httppool

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestARequestThatCrashesItsServerIsRepeatedOnce(t *testing.T) {
	var sent atomic.Int64
	var gate sync.WaitGroup
	gate.Add(20)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		if string(text) == "poison" {
			sent.Add(1)
			panic(http.ErrAbortHandler) // as gateway.local does when its engine fails
		}
		gate.Done()
		gate.Wait()
	}))
	defer server.Close()
	c, _ := countingClient(t)
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			resp, err := c.RoundTrip(post(t, server.URL, "x"))
			if err != nil {
				t.Error(err)
				return
			}
			_, _ = io.ReadAll(resp.Body)
		})
	}
	all.Wait()
	for _, header := range []http.Header{{}, {"Idempotency-Key": {"1"}}} {
		r := post(t, server.URL, "poison")
		r.Header = header
		if _, err := c.RoundTrip(r); err == nil {
			t.Fatal("got a response, want an error")
		}
		if n := sent.Swap(0); n != 2 {
			t.Errorf("with the header %v it was sent %d times, want 2", header, n)
		}
	}
}

func TestALongHeaderIsRefused(t *testing.T) {
	var wrote atomic.Int64
	url := scriptedServer(t, func(conn net.Conn) {
		_, _ = conn.Write([]byte("HTTP/1.1 200 OK\r\nX-A: "))
		line := []byte(strings.Repeat("a", 1<<20))
		for range 256 {
			n, err := conn.Write(line)
			wrote.Add(int64(n))
			if err != nil {
				return
			}
		}
	})
	c, _ := countingClient(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	_, err := c.RoundTrip(post(t, url, "x").WithContext(ctx))
	if wrote.Load() > 32<<20 {
		t.Errorf("%d MiB of header were taken: %.80v", wrote.Load()>>20, err)
	}
}
