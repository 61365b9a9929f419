package promptcache

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Around sends a long prompt to an engine of this node. It first restores the prompt's beginning, if that is faster than prefill.
// After the response it saves the cache, if that pays. The caller holds a lease of the engine.
func (k *Keeper) Around(ctx context.Context, to cluster.Target, send cluster.Sending) (*http.Response, *cluster.Restored, error) {
	s := k.modelCacheOf(to, send.Turn.Model)
	if s == nil {
		resp, err := send.Prompt()
		return resp, nil, err
	}
	a := askedOf(send.Turn)
	t := &cachedTurn{asked: a, prompt: promptOf(send.Turn), options: send.Options, number: 1, tokens: a.Bytes / guessBytes}
	if f := a.best(k.store.all(), s.origin, ""); f != nil && !f.Shared && a.continues(f.Prompt) {
		t.number++
	}
	restored := k.restore(ctx, s, a, send)
	if restored != nil {
		t.restored = true
		defer restored.stopWatching()
	}
	sent := time.Now()
	resp, err := send.Prompt()
	if err != nil || resp.StatusCode != http.StatusOK {
		if restored != nil {
			k.noteFailedRequest(s, restored, send.Options)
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
	body := &responseBody{ReadCloser: resp.Body}
	body.ended = sync.OnceFunc(func() { k.ended(s, t, took, body.secondsPerToken()) })
	resp.Body = body
	return resp, result, nil
}

// guessBytes is the usual number of bytes in a token.
const guessBytes = 4

// responseBody calls ended at the end of a response, and keeps the response's last bytes.
type responseBody struct {
	io.ReadCloser
	ended func()

	mu   sync.Mutex // Close may come from another goroutine
	tail []byte     // of what was read; an engine reports its times there
}

// keep adds the newest data to the tail.
func (b *responseBody) keep(data []byte) {
	const most = 1 << 10
	b.mu.Lock()
	defer b.mu.Unlock()
	data = data[max(len(data)-most, 0):]
	if len(b.tail) > most {
		b.tail = append(b.tail[:0], b.tail[len(b.tail)-most:]...)
	}
	b.tail = append(b.tail, data...)
}

var prefillFigures = regexp.MustCompile(`"prompt_eval_count":(\d+),(?:"prompt_eval_cached_count":(\d+),)?"prompt_eval_duration":(\d+)`)

// leastPrefilled is the fewest tokens whose prefill says something about the engine's speed.
const leastPrefilled = 256

// secondsPerToken returns the prefill time per token that Ollama has reported at the end of the response, or 0.
func (b *responseBody) secondsPerToken() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	found := prefillFigures.FindSubmatch(b.tail)
	if found == nil || found[2] == nil { // an older one does not say how much it had cached
		return 0
	}
	number := func(i int) float64 {
		n, _ := strconv.ParseFloat(string(found[i]), 64) // they are digits
		return n
	}
	if read := number(1) - number(2); read >= leastPrefilled {
		return min(number(3)/float64(time.Second)/read, slowestPrefill)
	}
	return 0
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.keep(p[:n])
	if err == io.EOF {
		b.ended()
	}
	return n, err
}

func (b *responseBody) Close() error {
	defer b.ended()
	return b.ReadCloser.Close()
}

// ended records a finished turn in the background, and saves it if that pays. took is the time until its response began, or 0 if
// that says nothing about the prefill. reported is the engine's own prefill time in seconds per token, or 0.
func (k *Keeper) ended(s *modelCache, t *cachedTurn, took time.Duration, reported float64) {
	k.mu.Lock()
	if reported > 0 {
		s.prefillTime, took = reported, 0
	}
	t.endedAt = time.Now()
	follows := !s.isPaused() && s.ending < maxHeld // the runner may be slow to respond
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
func (k *Keeper) note(ctx context.Context, s *modelCache, t *cachedTurn, took time.Duration) {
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
		k.noteSlots(s, t, 0)
		return
	}
	slots, err := r.Slots(ctx)
	k.noteSlots(s, t, len(slots))
	k.mu.Lock()
	defer k.mu.Unlock()
	_, cached := s.holds(t.asked)
	s.remember(t)
	if err == nil && time.Since(t.endedAt) < askTimeout { // later, the slot may have another prompt
		s.findSlot(t, slots)
	}
	if read := float64(t.tokens) * (1 - float64(cached)/float64(t.Bytes)); took > 0 && read >= leastPrefilled {
		s.prefillTime = min(took.Seconds()/read, guessPrefill) // the time may include a load, a wait and the response
	}
}

// noteSlots tells the line whether the runner has exactly one slot. slots is 0 if the model was unloaded right after the turn, as
// with OLLAMA_KEEP_ALIVE=0. Requests must then not be held back, because only one that waits inside the engine keeps the model
// loaded.
func (k *Keeper) noteSlots(s *modelCache, t *cachedTurn, slots int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lineOf(s.engine).oneSlot[t.Model] = slots == 1
}
