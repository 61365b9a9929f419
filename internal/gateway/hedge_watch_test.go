package gateway

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A token that has arrived, and a hedge that began before it, must not both reach the client.
func TestAHedgeWinsOnlyIfTheFirstEngineHasAddedNothing(t *testing.T) {
	for _, token := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var w watch
			var cancelled atomic.Bool
			answered := make(chan struct{})
			ask := func(_, _ context.Context) (*continuation, *failure) { <-answered; return &continuation{}, nil }
			w.waitBegins()
			w.start(watched{
				x: &exchange{ctx: t.Context()}, floor: time.Second,
				secondEngine: secondEngine{func(time.Duration, func()) hedge { return ask }, func() time.Duration { return 0 }},
				slow:         func() {},
				noteSilence:  func(time.Duration) {},
				frozen:       func() bool { return false },
				responds:     func() bool { return true }, cancel: func(error) { cancelled.Store(true) },
			}, time.Second)
			defer w.stop()
			time.Sleep(2 * time.Second)

			w.waitEnds() // bytes have arrived, and the reader has not looked at them yet
			close(answered)
			synctest.Wait()
			if cancelled.Load() {
				t.Fatal("the hedge won while the reader had unread bytes")
			}
			if token {
				w.noteToken()
			}
			w.waitBegins()
			synctest.Wait()
			if won := w.waitEnds(); won == token || cancelled.Load() != won {
				t.Errorf("the bytes were a token: %v; the hedge won: %v", token, won)
			}
		})
	}
}

// A slow client's slot counts as free, so its background job could no longer be paused.
func TestAClientIsSlowOnlyIfItsReaderHardlyWaitsForTheEngine(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		writing, waiting time.Duration // for each token
		isSlow           bool
	}{
		"each check happens to fall into a write": {writing: 10 * ms, waiting: 40 * ms},
		"each write blocks":                       {writing: 50 * ms, isSlow: true},
		"one write blocks for long":               {writing: 5 * time.Second, isSlow: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var w watch
			var isSlow atomic.Bool
			second := secondEngine{findHedge: func(time.Duration, func()) hedge { return nil }}
			w.start(watched{secondEngine: second, floor: time.Second + 5*ms, slow: func() { isSlow.Store(true) }}, time.Minute)
			defer w.stop()
			for end := time.Now().Add(5 * time.Second); time.Now().Before(end); {
				time.Sleep(c.writing)
				w.waitBegins()
				time.Sleep(c.waiting)
				w.waitEnds()
			}
			if isSlow.Load() != c.isSlow {
				t.Errorf("%s: slow is %t", name, isSlow.Load())
			}
		})
	}
}
