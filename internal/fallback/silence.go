package fallback

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// unresponsiveTimeout is the timeout for a fallback provider that does not answer its node's probes either.
	unresponsiveTimeout = 30 * time.Second
	checkEvery          = 5 * time.Second
)

// silence ends a request whose fallback provider sends nothing for too long. It counts only the time spent waiting for the provider, so a
// slow client never causes a timeout.
type silence struct {
	limit  time.Duration
	alive  func() bool
	cancel context.CancelCauseFunc

	mu      sync.Mutex
	timer   *time.Timer
	since   time.Time     // when the present wait began; zero if nobody waits
	waited  time.Duration // before that, since the last token
	stopped bool
	gaveUp  bool
}

var errHangs = errors.New("the fallback provider hangs")

func newSilence(limit time.Duration, alive func() bool, cancel context.CancelCauseFunc) *silence {
	s := &silence{limit: limit, alive: alive, cancel: cancel}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(min(limit, checkEvery), s.check)
	return s
}

func (s *silence) check() {
	alive := s.alive()
	s.mu.Lock()
	defer s.mu.Unlock()
	silent := s.waited
	if !s.since.IsZero() {
		silent += time.Since(s.since)
	}
	switch {
	case s.stopped:
	case silent >= s.limit, silent >= unresponsiveTimeout && !alive:
		s.gaveUp = true
		s.cancel(errHangs)
	default:
		s.timer.Reset(min(s.limit-silent, checkEvery))
	}
}

func (s *silence) waitBegins() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = time.Now()
}

func (s *silence) waitEnds() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waited, s.since = s.waited+time.Since(s.since), time.Time{}
}

// heard notes a part of the response.
func (s *silence) heard() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waited = 0
}

// hung reports whether the silence has ended the request, and how long it was.
func (s *silence) hung() (time.Duration, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waited, s.gaveUp
}

// stop ends the checks and the request.
func (s *silence) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.timer.Stop()
	s.cancel(nil)
}
