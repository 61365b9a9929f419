package plan

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// A pull repeats its steps every second. A node that was gone meanwhile must not wait minutes for its replica afterwards.
func TestOnlyRetriesThatHaveWaitedLengthenTheBackoff(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{time.Second: firstPause, maxPause: maxPause} {
		synctest.Test(t, func(t *testing.T) {
			e := &executor{ctx: t.Context(), last: map[target]*attempt{}}
			e.deps.Log = slog.New(slog.DiscardHandler)
			e.deps.Peers.Name = func(id cluster.NodeID) string { return string(id) }
			e.deps.Do = func(context.Context, Step, func([]byte) error) error { return errors.New("no response") }

			step := Step{Kind: placement.Remove, Node: "b", Name: "m"}
			for range 8 {
				<-e.begin(step).done
				time.Sleep(interval)
			}
			if got := e.last[step.target()].pause(); got != want {
				t.Errorf("after failures every %v, the backoff is %v, want %v", interval, got, want)
			}
		})
	}
}
