package gateway

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// abortIfDead calls abort if an engine's node dies before stop is called. It is for a second attempt beside a first one. Only one such
// attempt runs at a time, and a connection to a dead node may hang for many minutes, which would keep a third engine from being asked.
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
