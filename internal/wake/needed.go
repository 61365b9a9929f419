package wake

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// WakeVoters wakes the sleeping voters if the others have no quorum, and waits for a leader. Once they are awake, it waits at most as long
// as an election may take.
func (w *Waker) WakeVoters(ctx context.Context, election time.Duration) {
	var woken time.Time
	w.wakeUntil(ctx, func(v *cluster.View) bool {
		sleepers := cluster.VotersToWake(v.Nodes)
		for _, node := range sleepers {
			w.Wake(node)
			woken = time.Now()
		}
		return sleepers == nil && (v.Quorum || time.Since(woken) > election)
	})
}

// WakeLenders wakes the members that lend memory to split models, and waits until each is awake or has failed to wake.
// It returns false if none slept.
func (w *Waker) WakeLenders(ctx context.Context) bool {
	sleepers := slices.Clone(w.deps.View().Nodes)
	slept := false

	w.wakeUntil(ctx, func(v *cluster.View) bool {
		sleepers = slices.DeleteFunc(sleepers, func(was *cluster.Node) bool {
			node := v.Node(was.ID)
			isLender := node != nil && node.Lends != nil && node.State == cluster.Active
			return !isLender || !node.Wakeable()
		})
		for _, node := range sleepers {
			w.Wake(node)
			slept = true
		}
		return len(sleepers) == 0
	})
	return slept
}

// wakeUntil calls wake with ever newer Views until it returns true, or ctx ends.
func (w *Waker) wakeUntil(ctx context.Context, wake func(*cluster.View) (done bool)) {
	for ctx.Err() == nil && !wake(w.deps.View()) {
		periodic.Sleep(ctx, 100*time.Millisecond)
	}
}
