package storm_test

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"runtime"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// checkAllIsReturned requires that no request, lease or goroutine is left over. The bubble finds the goroutines that outlive their
// node, but a node runs for months, so those of requests must end while it runs.
func (s *storm) checkAllIsReturned() {
	// A response of the fallback provider is read for a minute after its client has left.
	err := eventually(70*time.Second, func() error {
		var errs []error
		for _, m := range s.inCluster() {
			errs = append(errs, s.idle(m))
		}
		if err := errors.Join(errs...); err != nil {
			return err
		}
		return noRequestGoroutines()
	})
	if err != nil {
		s.t.Errorf("long after the last request: %v", err)
	}
}

// checkNothingPanicked looks for panics that an HTTP server has recovered from. Failover would hide them.
func (s *storm) checkNothingPanicked() {
	for line := range strings.Lines(s.cluster.Log()) {
		if strings.Contains(line, "panic") {
			s.t.Error(line)
		}
	}
}

// idle returns nil if a node, its scheduler and its engine have no requests.
func (s *storm) idle(m *member) error {
	if stats := m.Engine.Stats(); stats.InFlight+stats.Waiting > 0 {
		return fmt.Errorf("the engine of %s still has requests: %+v", m.name, stats)
	}
	if self := m.View().SelfNode(); self.Slots.Busy+self.Queue > 0 {
		return fmt.Errorf("%s reports %d busy slots and %d queued requests", m.name, self.Slots.Busy, self.Queue)
	}
	var running api.Requests
	if err := s.operate(m.index, http.MethodGet, "/api/v1/requests", nil, &running); err != nil || len(running.Requests) > 0 {
		return fmt.Errorf("%s lists the requests %+v (%v)", m.name, running.Requests, err)
	}
	for _, model := range []string{plainModel, thinkingModel, embeddingModel} {
		var e cluster.Explanation
		if err := s.operate(m.index, http.MethodPost, "/api/v1/schedule/explain", object{"model": model}, &e); err != nil {
			return err
		}
		for _, c := range e.Candidates {
			if c.Busy+e.Waiting > 0 {
				return fmt.Errorf("the scheduler of %s has %d leases of %s on %s, and %d waiters", m.name, c.Busy, model, c.Node, e.Waiting)
			}
		}
	}
	return nil
}

var (
	bubbleID     = regexp.MustCompile(`synctest bubble \d+\]`)
	nodeLoop     = regexp.MustCompile(`\)\.(Run|CacheShows)\(|local\.\(\*Engines\)\.Run\.func1\(`)
	requestFrame = regexp.MustCompile(`internal/(gateway|schedule|dialect)[./]`)
)

// noRequestGoroutines returns nil if the only goroutines of this bubble in the packages that serve requests are their Run methods,
// and the loop that reads the engine's lists.
func noRequestGoroutines() error {
	buffer := make([]byte, 16<<20)
	stacks := strings.Split(string(buffer[:runtime.Stack(buffer, true)]), "\n\n")
	bubble := bubbleID.FindString(stacks[0])
	for _, stack := range stacks {
		if strings.Contains(stack, bubble) && requestFrame.MatchString(stack) && !nodeLoop.MatchString(stack) {
			return fmt.Errorf("a goroutine is left: %s", stack)
		}
	}
	return nil
}
