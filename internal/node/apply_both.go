package node

import (
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// applyBoth tries to commit its second command every applyRetryEvery, for at most applyBothTimeout.
const (
	applyRetryEvery  = 100 * time.Millisecond
	applyBothTimeout = 10 * time.Minute
)

// applyBoth commits two commands with no wait between them. If the first may have taken effect, it repeats the second until a leader
// answers, even if the user has left. So the second must be safe to repeat.
func (n *Node) applyBoth(requestCtx context.Context, first, second cluster.Command) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(requestCtx), applyBothTimeout)
	defer cancel()

	if err := n.member.Apply(ctx, first); err != nil && !errors.Is(err, cluster.ErrUncertain) {
		return err
	}

	for {
		err := n.member.Apply(ctx, second)
		undecided := peercall.LeaderLost(err) || errors.Is(err, cluster.ErrUncertain)
		if !undecided || n.stopping.Load() {
			return n.member.SpreadAfter(requestCtx, err)
		}

		if !periodic.Sleep(ctx, applyRetryEvery) {
			return err
		}
	}
}
