package join

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARefusalIsReportedThoughAnotherMemberDidNotRespond(t *testing.T) {
	lost := fmt.Errorf("%w: reset", errLost)
	for name, c := range map[string]struct {
		refused, lost error
		is            error
		again         bool
	}{
		"refused":                     {cluster.ErrTokenExpired, nil, cluster.ErrTokenExpired, false},
		"lost":                        {nil, lost, errLost, true},
		"refused and lost":            {cluster.ErrTokenExpired, lost, cluster.ErrTokenExpired, false},
		"unknown to one, others lost": {cluster.ErrTokenUnknown, lost, cluster.ErrTokenUnknown, true},
	} {
		if err := bestReason(c.refused, c.lost); !errors.Is(err, c.is) || errors.Is(err, errLost) != c.again {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// members is a Mesh and a net.Listener: each Dial is a connection for Serve.
type members struct {
	net.Listener
	conns chan net.Conn
	ended chan struct{}
}

func (m *members) Connect(context.Context, []string) ([]cluster.NodeID, error) {
	return []cluster.NodeID{"a"}, nil
}

func (m *members) Dial(context.Context, cluster.NodeID, string) (net.Conn, error) {
	here, there := net.Pipe()
	m.conns <- there
	return here, nil
}

func (m *members) AddAddrs(cluster.NodeID, []string) int { return 0 }

func (m *members) Accept() (net.Conn, error) {
	select {
	case c := <-m.conns:
		return c, nil
	case <-m.ended:
		return nil, net.ErrClosed
	}
}

func (m *members) Close() error { close(m.ended); return nil }

func TestANewcomerAsksAgainUntilTheMembersAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &members{conns: make(chan net.Conn), ended: make(chan struct{})}
		ctx, stop := context.WithCancel(t.Context())
		served := make(chan error)
		asked := 0
		go func() {
			served <- Serve(ctx, m, func(_ context.Context, _ cluster.NodeID, r Request) (Response, error) {
				if asked++; asked < 3 {
					return Response{}, cluster.ErrNoQuorum
				}
				return Response{ClusterID: "c", Addrs: map[cluster.NodeID][]string{"a": {r.Name}}}, nil
			})
		}()
		begun := time.Now()
		newcomer := Newcomer{Mesh: m, Log: slog.New(slog.DiscardHandler), Name: "new"}
		a, err := newcomer.Redeem(ctx, cluster.JoinToken{ClusterID: "c"})
		if err != nil || a.Addrs["a"][0] != "new" || time.Since(begun) != 2*retryEvery {
			t.Errorf("%+v %v after %s", a, err, time.Since(begun))
		}
		if _, err := newcomer.Redeem(ctx, cluster.JoinToken{ClusterID: "another"}); err == nil {
			t.Error("it joined the wrong cluster")
		}
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}
