package enginetest

import (
	"slices"
	"time"
)

// Deadlock is a time in which no model could load, because a keep_alive had reached a busy model that a load was waiting for.
type Deadlock struct {
	Began     time.Time
	Ended     time.Time // zero while it lasts
	Model     string    // the busy model
	RequestID string    // the header X-Request-Id of the request with the keep_alive
	IsReload  bool      // the load was for the same model
}

// Deadlocks returns the deadlocks so far, in their order.
func (s *Server) Deadlocks() []Deadlock {
	s.memory.lock()
	defer s.memory.mu.Unlock()
	return slices.Clone(s.memory.deadlocks)
}

// The caller of the following methods holds the lock.

func (m *memory) hasOpenDeadlock() bool {
	return len(m.deadlocks) > 0 && m.deadlocks[len(m.deadlocks)-1].Ended.IsZero()
}

// noteDeadlock records a deadlock if the call that has just arrived has caused one.
func (m *memory) noteDeadlock(c *call) {
	if m.sched.Deadlocked() && !m.hasOpenDeadlock() {
		pending, _ := m.sched.Pending()
		isReload := pending.Model == m.sched.WaitsFor()
		m.deadlocks = append(m.deadlocks, Deadlock{Began: time.Now(), Model: c.model.Name, RequestID: c.requestID, IsReload: isReload})
	}
}

func (m *memory) noteEndOfDeadlock() {
	if !m.sched.Deadlocked() && m.hasOpenDeadlock() {
		m.deadlocks[len(m.deadlocks)-1].Ended = time.Now()
	}
}
