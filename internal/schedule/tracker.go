package schedule

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// tracker receives the reports of a lease's holder about its attempt. It implements cluster.SlotTracker.
type tracker struct {
	s *Scheduler
	a *attempt
}

func (t tracker) Began() {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()

	a := t.a
	now := time.Now()
	t.s.firstToken(a, now)
	t.s.watchGauges(a)
	a.endLoad(now, viewLag)
	t.s.dispatch(now)
}

func (t tracker) Slow() {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.s.returnSlotEarly(t.a)
}

func (t tracker) Crowded(retryAfter time.Duration) (others int) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	return t.a.engineWasFull(retryAfter, time.Now())
}

func (t tracker) IsQueued() bool {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	return t.a.isQueued()
}

// onRecall is the lease's OnRecall.
func (t tracker) onRecall(recall func()) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.a.recall = recall
}

// done is the lease's Done.
func (t tracker) done(outcome cluster.Outcome) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.s.finishAttempt(t.a, outcome)
}
