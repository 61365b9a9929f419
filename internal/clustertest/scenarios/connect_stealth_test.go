package scenarios

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// stealthNetwork leads to machines whose firewall does not respond at a closed port, as that of Windows.
type stealthNetwork struct{ netx.Network }

func (n stealthNetwork) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, network, addr)
	if errors.Is(err, syscall.ECONNREFUSED) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return conn, err
}

func TestConnectLetsAStoppingWindowsNodeFinishItsResponse(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		l.cfg.Network = stealthNetwork{l.Host}
		defer l.connect()()

		a := c.Node("a")
		var stop sync.WaitGroup
		defer stop.Wait()
		stop.Go(func() {
			time.Sleep(2 * time.Second)
			a.Stop()
		})
		stop.Go(func() {
			time.Sleep(4 * time.Second)
			if got := a.Generate("m", "hello"); got.Status != http.StatusServiceUnavailable {
				t.Errorf("a new request to the stopping node: got %v, want status 503", got)
			}
		})

		l.streamed("/api/chat", laptopChat)
		if got := enginesRequests(c); got != 1 {
			t.Errorf("the engines got %d requests, want one that is not repeated", got)
		}
	}, func(s *clustertest.Setup) {
		s.Engine.FirstToken = 15 * time.Second
		s.Machine = machinetest.New(s.Config.Node.Name, "windows", "amd64", 64).Disk(500).System()
	})
}
