package peercall

import (
	"context"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const checkAliveEvery = 250 * time.Millisecond

// WhileAlive returns a context that ends with a "no response" error when the View shows a node as dead. Without it, a call to a node that
// has lost power hangs for minutes, because nothing closes the connection. The caller must call cancel.
func WhileAlive(ctx context.Context, view func() *cluster.View, id cluster.NodeID) (alive context.Context, cancel func()) {
	alive, abort := context.WithCancelCause(ctx)
	go func() {
		for periodic.Sleep(alive, checkAliveEvery) {
			if n := view().Node(id); n != nil && n.Condition == cluster.Dead {
				abort(fmt.Errorf("node %s is offline: %w", n.Name, ErrNoResponse))
			}
		}
	}()
	return alive, func() { abort(nil) }
}
