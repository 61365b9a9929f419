package enginetest

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// errQueueFull is Ollama's text, with its two spaces.
var errQueueFull = errors.New("server busy, please try again.  maximum pending requests exceeded")

// slots are the places where requests are answered, and the queue before them.
type slots struct {
	queue int // how many may wait

	mu      sync.Mutex
	free    []*slot // the one unused for longest first
	waiting []*waiter
	running int
}

// slot remembers the last text that was prefilled and generated in it: the prompt cache. Only the request that holds the slot may use it.
type slot struct {
	model string // digest
	text  []byte

	earlier []slot // the newest first; see Config.Kept
	cached  int    // tokens of the last prompt that needed no prefill
}

type waiter struct {
	turn  chan struct{}
	given *slot // set before turn is closed
}

func newSlots(n, queue int) *slots {
	s := &slots{queue: queue}
	for range n {
		s.free = append(s.free, new(slot))
	}
	return s
}

// take waits for a slot, in order of arrival. Of the free ones it returns the one that remembers most of the text.
func (s *slots) take(ctx context.Context, model, text string) (*slot, error) {
	s.mu.Lock()
	if len(s.free) > 0 {
		defer s.mu.Unlock()
		best, most := 0, 0
		for i, sl := range s.free {
			if n := sl.common(model, text); n > most {
				best, most = i, n
			}
		}
		sl := s.free[best]
		s.free = slices.Delete(s.free, best, best+1)
		s.running++
		return sl, nil
	}
	if len(s.waiting) >= s.queue {
		s.mu.Unlock()
		return nil, errQueueFull
	}
	w := &waiter{turn: make(chan struct{})}
	s.waiting = append(s.waiting, w)
	s.mu.Unlock()

	select {
	case <-w.turn:
		return w.given, nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	i := slices.Index(s.waiting, w)
	if i >= 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
	}
	s.mu.Unlock()
	if i < 0 { // it got the slot while it left
		s.give(w.given)
	}
	return nil, ctx.Err()
}

// give returns a slot. The request that waits for longest gets it.
func (s *slots) give(sl *slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) == 0 {
		s.running--
		s.free = append(s.free, sl)
		return
	}
	w := s.waiting[0]
	s.waiting = slices.Delete(s.waiting, 0, 1)
	w.given = sl
	close(w.turn)
}

// load returns how many requests hold a slot, and how many wait.
func (s *slots) load() (running, waiting int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running, len(s.waiting)
}

// common returns how many bytes of the text the slot remembers.
func (sl *slot) common(model, text string) (n int) {
	if sl.model == model {
		for n < min(len(sl.text), len(text)) && sl.text[n] == text[n] {
			n++
		}
	}
	return n
}

// read makes the slot remember the text. It returns how many tokens were not remembered; the last token always counts, as in llama.cpp.
func (sl *slot) read(model, text string) (fresh int) {
	n := sl.common(model, text)
	sl.model, sl.text = model, append(sl.text[:n], text[n:]...)
	return max(tokens(text[n:]), 1)
}

// recall puts the slot's text among the earlier ones, and continues from the one that has most of a new text. The oldest texts go until
// all fit into room tokens.
func (sl *slot) recall(model, text string, room int) {
	all := append([]slot{{model: sl.model, text: sl.text}}, sl.earlier...)
	best := slices.MaxFunc(all, func(a, b slot) int { return a.common(model, text) - b.common(model, text) })
	sl.model, sl.text, sl.earlier = best.model, slices.Clone(best.text), nil
	room -= tokens(text)
	for _, old := range all {
		if old.common(model, text) == len(old.text) {
			continue // the new text continues it
		}
		if room -= tokens(string(old.text)); room < 0 {
			return
		}
		sl.earlier = append(sl.earlier, old)
	}
}
