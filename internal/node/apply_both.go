package node

import (
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// insistFor is how long applyBoth tries to commit its second command.
const insistFor = 10 * time.Minute

// applyBoth commits two commands with no wait between them. If the first may have taken effect, it repeats the second until a leader
// answers, even if the user has left. So the second must be safe to repeat.
func (n *Node) applyBoth(asked context.Context, first, second cluster.Command) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(asked), insistFor)
	defer cancel()
	if err := n.member.Apply(ctx, first); err != nil && !errors.Is(err, cluster.ErrUncertain) {
		return err
	}
	for {
		err := n.member.Apply(ctx, second)
		undecided := peercall.LeaderLost(err) || errors.Is(err, cluster.ErrUncertain)
		if !undecided || n.stopping.Load() {
			return n.member.SpreadAfter(asked, err)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}
