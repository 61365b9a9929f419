package promptcache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A restore may succeed and gain nothing: some models cannot roll back to an earlier token, and some templates change a prompt's
// beginning in each turn. Not every route reports the cached tokens, so the node watches the slot while the engine starts on the
// prompt.

// maxMisses is the number of useless restores in a row after which a model is paused. One is not enough, because the cause is often
// in one conversation only: its prompt is truncated, or the template has a new date.
const maxMisses = 3

// restoration is a KV cache file that has been restored into a slot, and whose request is about to be sent.
type restoration struct {
	*plan    // the file, and the estimates that made it worth restoring
	slot     int
	expected int           // tokens that the engine should find cached
	took     time.Duration // how long the restore took

	responded    chan struct{} // closed when the engine has responded
	stopWatching context.CancelFunc
	watched      chan struct{} // closed when the watch has ended, and the fields below are valid

	seen   bool // the slot was seen while it processed a request
	alone  bool // the engine had no other request
	cached int  // tokens that the slot reported as cached
}

// watch polls a slot in the background until the engine has begun its prefill there. It records the result in res, which it returns.
func (k *Keeper) watch(ctx context.Context, cache *modelCache, r Runner, slot int, res *restoration) *restoration {
	ctx, res.stopWatching = context.WithCancel(ctx)
	res.slot = slot
	res.responded = make(chan struct{})
	res.watched = make(chan struct{})
	res.alone = true

	go func() {
		defer close(res.watched)
		for last := false; !last; {
			select {
			case <-res.responded:
				last = true
			case <-time.After(pollInterval):
			case <-ctx.Done():
				return
			}

			res.alone = res.alone && k.deps.Busy(cache.engine) <= 1
			slots, err := r.Slots(ctx)
			if err != nil || slot >= len(slots) || slot < 0 {
				return
			}
			if state := slots[slot]; state.Busy && state.Cached+state.Read > 0 {
				res.seen = true
				res.cached = state.Cached
				return
			}
		}
	}()
	return res
}

// judge returns how much time a restore has saved, or nil if it has not helped. latency is the time until the engine responded.
func (k *Keeper) judge(
	ctx context.Context, cache *modelCache, turn indexedTurn, res *restoration, latency time.Duration,
) *cluster.Restored {
	// This wait needs no select, because the watch also ends with ctx.
	close(res.responded)
	<-res.watched
	if ctx.Err() != nil {
		return nil
	}

	tokens, helped := res.usedTokens(latency)
	if !helped {
		k.diagnoseMiss(cache, turn, res, latency)
		return nil
	}

	k.mu.Lock()
	cache.pause = 0
	cache.misses = 0
	k.mu.Unlock()

	// The tokens that the runner had before the restore are no gain.
	hadAnyway := res.expected - res.tokens
	avoidedPrefill := duration(float64(tokens-hadAnyway) * res.secondsPerToken)
	return &cluster.Restored{
		Tokens: tokens,
		From:   k.deps.View().NameOrID(res.from),
		Took:   res.took,
		Saved:  max(avoidedPrefill-res.took, 0),
	}
}

// usedTokens returns how many tokens of the file the engine used, and whether these were worth the restore.
func (res *restoration) usedTokens(latency time.Duration) (tokens int, helped bool) {
	if res.seen {
		// A template may drop most of a file's tokens, because they are reasoning. So a small share of the expected tokens also
		// counts, if it has saved time.
		tokens = min(res.cached, res.file.Tokens)
		avoidedPrefill := duration(float64(tokens) * res.secondsPerToken)
		savedTime := avoidedPrefill > max(res.cost, res.took)+minTimeSaved
		helped = savedTime || res.cached >= res.expected/4
		if helped || res.alone {
			return tokens, helped
		}
	}

	// The response was over too soon to be seen, or the slot may have shown another request. The restore has then helped if the
	// engine responded in less than half of the time that the prefill would have taken.
	return res.expected, latency < res.gain/2
}

// diagnoseMiss counts a restore that has not helped against its file or its model.
func (k *Keeper) diagnoseMiss(cache *modelCache, turn indexedTurn, res *restoration, latency time.Duration) {
	// Another request may have been the cause.
	if !res.alone {
		return
	}

	switch {
	case res.file.Shared:
		// The prompt may differ from the saved system prompt earlier than their digests show.
		k.countMiss(cache, turn, res.file, errors.New("the engine did not use the saved system prompt"))

	case res.seen && res.cached == 0 && !turn.follows(res.file.Prompt):
		// The prompt matches only the beginning of the file. Sliding-window and hybrid models cannot roll their KV cache back that
		// far, so this model is treated as one of them for a while.
		k.mu.Lock()
		cache.forwardOnlyUntil = time.Now().Add(firstPause)
		k.mu.Unlock()

	case !res.seen:
		// This happens with a response of one token, which ends in the step in which its prompt is processed.
		latency = latency.Round(time.Millisecond)
		k.countMiss(cache, turn, res.file, fmt.Errorf("the response took %v, about as long as without the restored KV cache", latency))

	case res.cached == 0:
		// The model itself is the cause, because one that can roll back would find at least the template's first token.
		k.pauseModel(cache, fmt.Errorf("the engine used none of about %d restored tokens", res.expected))

	default:
		k.countMiss(cache, turn, res.file, fmt.Errorf("the engine used %d of about %d restored tokens", res.cached, res.expected))
	}
}

// countMiss counts a restore that has not helped. It deletes the conversation's own file, so that its current prompt is worth saving
// again.
func (k *Keeper) countMiss(cache *modelCache, turn indexedTurn, f *File, why error) {
	if own := k.store.find(f.ID); own != nil && turn.continues(f.Prompt) {
		k.store.remove(own)
	}

	k.mu.Lock()
	cache.misses++
	misses := cache.misses
	k.mu.Unlock()

	if misses >= maxMisses {
		k.pauseModel(cache, why)
	}
}

// noteFailedRequest records that the runner holds a restored file whose request has failed. The gateway or the client may send that
// request again.
func (k *Keeper) noteFailedRequest(cache *modelCache, res *restoration, options uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	cache.pushHeld(&cachedTurn{prompt: res.file.Prompt, options: options, tokens: res.file.Tokens, number: 1, unjudged: res})
}

// watchAgain lets a repeated request judge the restore that was made for the failed one. It returns nil if held is no such restore.
func (k *Keeper) watchAgain(ctx context.Context, cache *modelCache, turn indexedTurn, held *cachedTurn) *restoration {
	k.mu.Lock()
	defer k.mu.Unlock()
	res := held.unjudged
	if res == nil || cache.runner == nil || !turn.mayUse(res.file, cache.origin) {
		return nil
	}

	held.unjudged = nil
	again := &restoration{plan: res.plan, expected: turn.tokensIn(res.file), took: res.took}
	return k.watch(ctx, cache, cache.runner, res.slot, again)
}
