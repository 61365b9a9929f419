package enginetest

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// errQueueFull has Ollama's exact message, including the double space.
var errQueueFull = errors.New("server busy, please try again.  maximum pending requests exceeded")

// slots limits how many requests run at once. Each running request holds a slot, and the others wait in a queue.
type slots struct {
	queue       int // number of requests that may wait
	sharedCache int // tokens that the running prompts may have together; 0 means any number

	mu      sync.Mutex
	free    []*slot // the least recently used first
	waiting []*waiter
	running int
	tokens  int // of the running prompts
}

// slot simulates a prompt cache: it keeps the last text that was prefilled and generated in it. Only its holder may use it.
type slot struct {
	model string // digest
	text  []byte

	earlier []slot // earlier texts that are still cached, the newest first; see Config.CacheTokens
	cached  int    // tokens of the last prompt that needed no prefill
	tokens  int    // what its holder takes of a shared cache
}

// prompt is what a request brings to a slot.
type prompt struct {
	model     string // digest
	text      string
	hasImages bool
}

// waiter is a request in the queue.
type waiter struct {
	prompt
	tokens int // what it needs of a shared cache
	ready  chan struct{}
	slot   *slot // set before ready is closed
}

func newSlots(l layout, queue int) *slots {
	s := &slots{queue: queue}
	if l.isShared {
		s.sharedCache = l.context
	}
	for range l.slots {
		s.free = append(s.free, new(slot))
	}
	return s
}

// acquire waits for a slot, in order of arrival. In a shared cache, a prompt also waits until it fits
// beside the running ones, and one with an image runs alone.
func (s *slots) acquire(ctx context.Context, p prompt) (*slot, error) {
	w := &waiter{prompt: p, tokens: s.sharedCache, ready: make(chan struct{})}
	if s.sharedCache > 0 && !p.hasImages {
		w.tokens = min(max(countTokens(p.text), 1), s.sharedCache)
	}

	s.mu.Lock()
	s.waiting = append(s.waiting, w)
	s.admit()
	if len(s.waiting) > s.queue {
		s.waiting = s.waiting[:len(s.waiting)-1]
		s.mu.Unlock()
		return nil, errQueueFull
	}
	s.mu.Unlock()

	select {
	case <-w.ready:
		return w.slot, nil
	case <-ctx.Done():
	}

	s.mu.Lock()
	i := slices.Index(s.waiting, w)
	if i >= 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
		s.admit()
	}
	s.mu.Unlock()

	// A waiter that is no longer in the queue was given a slot just as its context ended, and must pass it on.
	if i < 0 {
		s.release(w.slot)
	}
	return nil, ctx.Err()
}

// release frees a slot for the request that has waited longest.
func (s *slots) release(sl *slot) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.running--
	s.tokens -= sl.tokens
	s.free = append(s.free, sl)
	s.admit()
}

// admit starts the first waiters while there is room. Each gets the free slot that has cached the
// longest prefix of its text. The caller holds the lock.
func (s *slots) admit() {
	for len(s.waiting) > 0 && len(s.free) > 0 && s.tokens+s.waiting[0].tokens <= s.sharedCache {
		w := s.waiting[0]
		s.waiting = slices.Delete(s.waiting, 0, 1)

		var best, longest int
		for i, sl := range s.free {
			if n := sl.cachedPrefix(w.model, w.text); n > longest {
				best = i
				longest = n
			}
		}
		w.slot = s.free[best]
		s.free = slices.Delete(s.free, best, best+1)

		w.slot.tokens = w.tokens
		s.tokens += w.tokens
		s.running++
		close(w.ready)
	}
}

// occupancy returns how many requests hold a slot, and how many wait.
func (s *slots) occupancy() (running, waiting int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running, len(s.waiting)
}

// cachedPrefix returns how many bytes at the start of the text the slot has cached.
func (sl *slot) cachedPrefix(model, text string) (n int) {
	if sl.model != model {
		return 0
	}
	for n < min(len(sl.text), len(text)) && sl.text[n] == text[n] {
		n++
	}
	return n
}

// prefill caches the text in the slot, and returns how many tokens were not cached yet. As in llama.cpp, the last token always counts.
func (sl *slot) prefill(model, text string) (uncached int) {
	n := sl.cachedPrefix(model, text)
	sl.model = model
	sl.text = append(sl.text[:n], text[n:]...)
	return max(countTokens(text[n:]), 1)
}

// restoreBestMatch prepares the slot for a new text. Of its current and earlier texts, the one with the longest prefix of the new text
// becomes the current one. The oldest texts are dropped until the rest and the new text fit into capacity tokens.
func (sl *slot) restoreBestMatch(model, text string, capacity int) {
	all := append([]slot{{model: sl.model, text: sl.text}}, sl.earlier...)
	best := slices.MaxFunc(all, func(a, b slot) int { return a.cachedPrefix(model, text) - b.cachedPrefix(model, text) })
	sl.model = best.model
	sl.text = slices.Clone(best.text)

	sl.earlier = nil
	remaining := capacity - countTokens(text)
	for _, old := range all {
		// A text that the new one continues needs no entry of its own.
		if old.cachedPrefix(model, text) == len(old.text) {
			continue
		}

		remaining -= countTokens(string(old.text))
		if remaining < 0 {
			return
		}
		sl.earlier = append(sl.earlier, old)
	}
}
