package promptcache

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Around sends a long prompt to an engine of this node. It first restores the prompt's beginning, if that is sooner than reading it.
// After the answer it saves the cache, if that pays. The caller holds a lease of the engine.
func (k *Keeper) Around(ctx context.Context, to cluster.Target, send cluster.Sending) (*http.Response, *cluster.Restored, error) {
	s := k.seatOf(to, send.Turn.Model)
	if s == nil {
		resp, err := send.Prompt()
		return resp, nil, err
	}
	a := askedOf(send.Turn)
	t := &talk{asked: a, prompt: promptOf(send.Turn), options: send.Options, number: 1, tokens: a.Bytes / guessBytes}
	if f := a.best(k.store.all(), s.origin, ""); f != nil && a.continues(f.Prompt) {
		t.number++
	}
	restored := k.restore(ctx, s, a, send)
	if restored != nil {
		defer restored.stopWatching()
	}
	sent := time.Now()
	resp, err := send.Prompt()
	if err != nil || resp.StatusCode != http.StatusOK {
		if restored != nil {
			k.unanswered(s, restored, send.Options)
		}
		return resp, nil, err
	}
	var took time.Duration
	var result *cluster.Restored
	if restored == nil {
		took = time.Since(sent)
	} else {
		result = k.judge(ctx, s, a, restored, time.Since(sent))
	}
	resp.Body = &answerBody{resp.Body, sync.OnceFunc(func() { k.ended(s, t, took) })}
	return resp, result, nil
}

// guessBytes is the usual number of bytes in a token.
const guessBytes = 4

// answerBody tells of the end of an answer.
type answerBody struct {
	io.ReadCloser
	ended func()
}

func (b *answerBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.ended()
	}
	return n, err
}

func (b *answerBody) Close() error {
	defer b.ended()
	return b.ReadCloser.Close()
}

// ended has a turn followed in the background. took is the time until its answer began; 0 if that says nothing about reading.
func (k *Keeper) ended(s *seat, t *talk, took time.Duration) {
	k.mu.Lock()
	t.endedAt = time.Now()
	follows := !s.isPaused() && s.ending < maxHeld // the runner may be slow to answer
	if follows {
		s.ending++
	}
	k.mu.Unlock()
	if follows {
		k.spawn(func(ctx context.Context) {
			k.note(ctx, s, t, took)
			k.saveWhenIdle(ctx, s, t)
		})
	}
}

// note adds a turn to what the runner holds, and finds its slot.
func (k *Keeper) note(ctx context.Context, s *seat, t *talk, took time.Duration) {
	defer func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		s.ending--
	}()
	if s.lock(ctx) != nil {
		return
	}
	defer s.unlock()
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	r, err := k.findRunner(ctx, s, false)
	if err != nil {
		return
	}
	slots, err := r.Slots(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	_, cached := s.holds(t.asked)
	s.remember(t)
	if err == nil && time.Since(t.endedAt) < askTimeout { // later, the slot may have another prompt
		s.findSlot(t, slots)
	}
	const leastRead = 256 // tokens
	if read := float64(t.tokens) * (1 - float64(cached)/float64(t.Bytes)); took > 0 && read >= leastRead {
		s.reading = min(took.Seconds()/read, guessReading) // the time may include a load, a wait and the answer
	}
}
