package workloads

import (
	"math"
	"slices"
	"sync"
	"time"
)

// simple is the router that an engineer writes in an afternoon. It knows the slots, the loaded models and their load times,
// keeps a moving average of each engine's response time, and prefers a conversation's last engine.
type simple struct {
	engines []*engine
	mu      sync.Mutex
	busy    []int
	took    []float64
	homes   map[uint64]int
}

func newSimple(engines []*engine) balancer {
	return &simple{engines: engines, busy: make([]int, len(engines)), took: make([]float64, len(engines)), homes: map[uint64]int{}}
}

func (s *simple) setPower(int, bool) {}

func (s *simple) home(r *request) int {
	for _, message := range slices.Backward(r.prompt) {
		if i, found := s.homes[message.Digest]; found {
			return i
		}
	}
	return -1
}

func (s *simple) ask(r *request) bool {
	s.mu.Lock()
	best, least, bestRounds, bestLoad := 0, math.Inf(1), 1.0, 0.0
	for i, e := range s.engines {
		load := 0.0
		e.mu.Lock()
		if e.find(r.model) == nil {
			load = r.model.load * e.disk
		}
		e.mu.Unlock()
		rounds := 1 + float64(s.busy[i])/float64(e.slots)
		cost := load + rounds*s.took[i]
		if s.took[i] == 0 { // not measured yet: try it once
			cost = 100 * float64(s.busy[i])
		}
		if i == s.home(r) {
			cost /= 2
		}
		if e.isOn() && cost < least {
			best, least, bestRounds, bestLoad = i, cost, rounds, load
		}
	}
	s.busy[best]++
	s.homes[r.prompt[len(r.prompt)-1].Digest] = best
	s.mu.Unlock()

	began := time.Now()
	complete := s.engines[best].answers(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy[best]--
	sample := max(time.Since(began).Seconds()-bestLoad, 0.1) / bestRounds
	if s.took[best] == 0 {
		s.took[best] = sample
	}
	s.took[best] = 0.8*s.took[best] + 0.2*sample
	return complete
}

// fastest sends everything to the fastest machine that is on: what a user does by hand.
type fastest []*engine

func (fastest) setPower(int, bool) {}

func (f fastest) ask(r *request) bool {
	var best *engine
	for _, e := range f {
		if e.isOn() && (best == nil || e.isFasterThan(best.machine)) {
			best = e
		}
	}
	return best.answers(r)
}
