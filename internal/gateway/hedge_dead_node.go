package gateway

import (
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var errNodeDied = errors.New("the node stopped responding")

// abortIfDead calls abort if an engine's node dies before stop is called. A hedge needs that, because only one
// runs at a time, and a connection to a dead node may hang for many minutes, which would keep a third engine from being asked.
func (g *Gateway) abortIfDead(target cluster.Target, abort func()) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(hedgeInterval):
			}

			if n := g.deps.View().Node(target.Node.ID); n == nil || n.Condition == cluster.Dead {
				abort()
				return
			}
		}
	}()
	return func() { close(stopped) }
}
