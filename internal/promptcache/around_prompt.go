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
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Around sends a turn, which is a long prompt of a conversation, to an engine of this node. It first restores the prompt's beginning
// from a KV cache file, if that is faster than prefill. After the response it saves the cache, if that is worth the time.
// The caller holds a lease of the engine.
func (k *Keeper) Around(ctx context.Context, to cluster.Target, send cluster.Sending) (*http.Response, *cluster.Restored, error) {
	cache := k.modelCacheOf(to, send.Turn.Model)
	if cache == nil {
		resp, err := send.Prompt(false)
		return resp, nil, err
	}

	indexed := indexTurn(send.Turn)
	turn := &cachedTurn{
		indexedTurn: indexed,
		prompt:      promptOf(send.Turn),
		options:     send.Options,
		number:      1,
		tokens:      indexed.Bytes / textBytesPerToken,
	}

	// If the conversation already has a file, this is at least its second turn.
	f := indexed.bestFile(k.store.all(), cache.origin, "")
	if f != nil && !f.Shared && indexed.continues(f.Prompt) {
		turn.number++
	}

	restored := k.restore(ctx, cache, indexed, send)
	if restored != nil {
		turn.restored = true
		defer restored.stopWatching()
	}

	sent := time.Now()
	resp, err := send.Prompt(restored != nil)
	if err != nil || resp.StatusCode != http.StatusOK {
		if restored != nil {
			k.noteFailedRequest(cache, restored, send.Options)
		}
		return resp, nil, err
	}

	// Without a restore, the time until the response shows the prefill speed. With one, it shows whether the restore has helped.
	var took time.Duration
	var result *cluster.Restored
	if restored == nil {
		took = time.Since(sent)
	} else {
		result = k.judge(ctx, cache, indexed, restored, time.Since(sent))
	}

	body := &responseBody{ReadCloser: resp.Body}
	body.ended = sync.OnceFunc(func() { k.turnEnded(cache, turn, took, body.secondsPerToken()) })
	resp.Body = body
	return resp, result, nil
}

// textBytesPerToken is the usual number of bytes in a token.
const textBytesPerToken = 4

// responseBody calls ended at the end of a response, and keeps the response's last bytes.
type responseBody struct {
	io.ReadCloser
	ended func()

	mu   sync.Mutex // Close may come from another goroutine
	tail []byte     // the last bytes that were read, where an engine reports its timings
}

// keep adds the newest data to the tail.
func (b *responseBody) keep(data []byte) {
	const tailBytes = 1 << 10
	b.mu.Lock()
	defer b.mu.Unlock()

	data = data[max(len(data)-tailBytes, 0):]
	if len(b.tail) > tailBytes {
		b.tail = append(b.tail[:0], b.tail[len(b.tail)-tailBytes:]...)
	}
	b.tail = append(b.tail, data...)
}

var prefillFigures = regexp.MustCompile(`"prompt_eval_count":(\d+),(?:"prompt_eval_cached_count":(\d+),)?"prompt_eval_duration":(\d+)`)

// minPrefilled is the fewest tokens whose prefill says something about the engine's speed.
const minPrefilled = 256

// secondsPerToken returns the prefill time per token that Ollama has reported at the end of the response, or 0.
func (b *responseBody) secondsPerToken() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()

	// The speed is unknown unless Ollama has reported the cached tokens too.
	found := prefillFigures.FindSubmatch(b.tail)
	if found == nil || found[2] == nil {
		return 0
	}

	// The groups have only digits, so they always parse.
	number := func(group int) float64 {
		n, _ := strconv.ParseFloat(string(found[group]), 64)
		return n
	}
	promptTokens := number(1)
	cachedTokens := number(2)
	seconds := number(3) / float64(time.Second)

	if prefilled := promptTokens - cachedTokens; prefilled >= minPrefilled {
		return min(seconds/prefilled, slowestPrefill)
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

// turnEnded records a finished turn in the background, and saves it if that pays. took is the time until its response began, or 0 if
// that says nothing about the prefill. reported is the engine's own prefill time in seconds per token, or 0.
func (k *Keeper) turnEnded(cache *modelCache, turn *cachedTurn, took time.Duration, reported float64) {
	k.mu.Lock()
	if reported > 0 {
		// The engine's own figure is better than an estimate from took.
		cache.prefillTime = reported
		took = 0
	}

	turn.endedAt = time.Now()

	// The number of turns that wait to be recorded is bounded, because the runner may be slow to respond.
	tracked := !cache.isPaused() && cache.justEnded < maxHeld
	if tracked {
		cache.justEnded++
	}
	k.mu.Unlock()

	if tracked {
		k.spawn(func(ctx context.Context) {
			k.recordTurn(ctx, cache, turn, took)
			k.saveWhenIdle(ctx, cache, turn)
		})
	}
}

// recordTurn records that the model's runner now holds a turn, finds the slot that has it, and estimates the prefill speed.
func (k *Keeper) recordTurn(ctx context.Context, cache *modelCache, turn *cachedTurn, took time.Duration) {
	defer func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		cache.justEnded--
	}()

	if cache.lock(ctx) != nil {
		return
	}
	defer cache.unlock()
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()

	r, err := k.findRunner(ctx, cache, false)
	if err != nil {
		k.noteSlots(cache, turn, 0)
		return
	}
	slots, err := r.Slots(ctx)
	k.noteSlots(cache, turn, len(slots))

	k.mu.Lock()
	defer k.mu.Unlock()
	_, cachedBytes := cache.bestMatch(turn.indexedTurn)
	cache.remember(turn)

	// If too much time has passed, the slot may have another prompt by now.
	if err == nil && time.Since(turn.endedAt) < askTimeout {
		cache.findSlot(turn, slots)
	}

	// took is only an upper bound, because it may include a load, a wait and the response. So it can only lower the default guess.
	cachedShare := float64(cachedBytes) / float64(turn.Bytes)
	prefilled := float64(turn.tokens) * (1 - cachedShare)
	if took > 0 && prefilled >= minPrefilled {
		cache.prefillTime = min(took.Seconds()/prefilled, guessPrefill)
	}
}

// awaitRecorded gives the turns that have just ended a moment to be recorded.
func (k *Keeper) awaitRecorded(ctx context.Context, cache *modelCache) {
	const (
		moment = time.Second
		step   = 5 * time.Millisecond
	)

	began := time.Now()
	for {
		k.mu.Lock()
		ending := cache.justEnded
		k.mu.Unlock()

		if ending == 0 || time.Since(began) >= moment || !periodic.Sleep(ctx, step) {
			return
		}
	}
}

// noteSlots tells the engine's queue whether the runner has exactly one slot. slots is 0 if the model was unloaded right after the turn, as
// with OLLAMA_KEEP_ALIVE=0. Requests must then not be held back, because only one that waits inside the engine keeps the model
// loaded.
func (k *Keeper) noteSlots(cache *modelCache, turn *cachedTurn, slots int) {
	if slots == 0 && k.isSwitchingFrom(cache) {
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.queueOf(cache.engine).oneSlot[turn.Model] = slots == 1
}
