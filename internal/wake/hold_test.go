package wake

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestWithoutSleepSettingsAMachineStaysAwakeForResponsesOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var responses, held atomic.Bool
		var holds atomic.Int64
		s := NewSleeper(SleeperDeps{
			Log: slog.New(slog.DiscardHandler), Config: Default, Changed: func() {}, Cards: func() []cluster.NetworkCard { return nil },
			Worked: func() bool { return true }, IsResponding: responses.Load,
			HoldAwake: func(ctx context.Context, _ string) error {
				holds.Add(1)
				held.Store(true)
				<-ctx.Done()
				held.Store(false)
				return nil
			},
		})
		go s.Run(t.Context())
		if time.Sleep(time.Hour); holds.Load() > 0 {
			t.Error("it keeps a machine without answers awake")
		}
		for _, response := range []time.Duration{2 * time.Second, time.Hour, 2 * time.Second} {
			responses.Store(true)
			if time.Sleep(response); !held.Load() {
				t.Errorf("it may sleep during an answer of %v", response)
			}
			responses.Store(false)
			time.Sleep(5 * time.Second)
		}
		if time.Sleep(20 * time.Second); held.Load() || holds.Load() != 1 {
			t.Errorf("after three answers in a row: held %v, %d holds", held.Load(), holds.Load())
		}
	})
}
