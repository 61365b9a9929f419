package peercall

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// fakeStream is stale while the test says that there is a better path.
type fakeStream struct {
	net.Conn
	betterPath *atomic.Bool
	resets     *atomic.Int64
}

func (s fakeStream) ResetOnClose() { s.resets.Add(1) }
func (s fakeStream) Stale() bool   { return s.betterPath.Load() }

func TestAStreamIsReusedUntilThereIsABetterPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, dial := memnet.Endpoint(80)
		server := &http.Server{Handler: http.NotFoundHandler()}
		go server.Serve(listener)
		defer server.Close()

		var betterPath atomic.Bool
		var streams atomic.Int64
		transport := NewTransport(func(ctx context.Context, id cluster.NodeID, _ string) (net.Conn, error) {
			if id != "12D3Koo" {
				t.Errorf("dialed %q, want the id as it is", id)
			}
			conn, err := dial(ctx, "tcp", "")
			return fakeStream{conn, &betterPath, &streams}, err
		})
		defer transport.CloseIdleConnections()

		for i, want := range []int64{1, 1, 2, 2} {
			betterPath.Store(i == 2)
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://12D3Koo/", strings.NewReader("{}"))
			resp, err := transport.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			if got := streams.Load(); got != want {
				t.Errorf("request %d: %d streams were set up, want %d", i, got, want)
			}
		}
	})
}

func TestARequestThatGetsNoStreamCountsAsNeverSent(t *testing.T) {
	for _, dialTakes := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			transport := NewTransport(func(context.Context, cluster.NodeID, string) (net.Conn, error) {
				time.Sleep(dialTakes)
				return nil, errors.New("all dials failed")
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://node/", nil)
			_, err := transport.RoundTrip(r)
			if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" || err.Error() != "cannot connect to the node" {
				t.Errorf("if a dial takes %v: got %v, want a dial error for users", dialTakes, err)
			}
			time.Sleep(dialTakes)
		})
	}
}
