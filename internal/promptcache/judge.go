package promptcache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A restore may succeed and gain nothing: some models cannot roll back to an earlier token, and some templates change a prompt's
// beginning in each turn. Not every route reports the cached tokens, so the node watches the slot while the engine starts on the
// prompt.

// maxMisses is the number of useless restores in a row after which a model is paused. One is not enough, because the cause is often
// in one conversation only: its prompt is truncated, or the template has a new date.
const maxMisses = 3

// restored is a file in a slot, whose request is about to be sent.
type restored struct {
	*plan
	slot     int
	expected int // tokens that the engine should find cached
	took     time.Duration

	responded    chan struct{} // closed when the engine has responded
	stopWatching context.CancelFunc
	watched      chan struct{} // closed when the following are valid
	seen, alone  bool          // seen: the slot has shown a request; alone: the engine had no other request
	cached       int
}

// watch polls a slot until the engine has begun its prefill there.
func (k *Keeper) watch(ctx context.Context, s *modelCache, r Runner, slot int, res *restored) *restored {
	ctx, res.stopWatching = context.WithCancel(ctx)
	res.slot = slot
	res.responded, res.watched, res.alone = make(chan struct{}), make(chan struct{}), true
	go func() {
		defer close(res.watched)
		for last := false; !last; {
			select {
			case <-res.responded:
				last = true
			case <-time.After(lookEvery):
			case <-ctx.Done():
				return
			}
			res.alone = res.alone && k.deps.Busy(s.engine) <= 1
			slots, err := r.Slots(ctx)
			if err != nil || slot >= len(slots) || slot < 0 {
				return
			}
			if now := slots[slot]; now.Busy && now.Cached+now.Read > 0 {
				res.seen, res.cached = true, now.Cached
				return
			}
		}
	}()
	return res
}

// judge returns how much a restore has saved, or nil if it has not helped. first is the time until the engine responded.
func (k *Keeper) judge(ctx context.Context, s *modelCache, a asked, res *restored, first time.Duration) *cluster.Restored {
	close(res.responded)
	<-res.watched // it ends with ctx
	if ctx.Err() != nil {
		return nil
	}
	tokens, helped := res.usedTokens(first)
	if !helped {
		k.blame(s, a, res, first)
		return nil
	}
	k.mu.Lock()
	s.pause, s.misses = 0, 0
	k.mu.Unlock()
	hadAnyway := res.expected - res.tokens
	spared := duration(float64(tokens-hadAnyway) * res.perToken)
	from := k.deps.View().NameOrID(res.from)
	return &cluster.Restored{Tokens: tokens, From: from, Took: res.took, Saved: max(spared-res.took, 0)}
}

// usedTokens returns how many tokens of the file the engine used, and whether these were worth the restore.
func (res *restored) usedTokens(first time.Duration) (tokens int, helped bool) {
	if res.seen {
		tokens = min(res.cached, res.file.Tokens)
		// A template may drop most of a file's tokens, because they are reasoning.
		pays := duration(float64(tokens)*res.perToken) > max(res.takes, res.took)+leastSpared
		if helped = pays || res.cached >= res.expected/4; helped || res.alone {
			return tokens, helped
		}
	}
	// The response was over too soon to be seen, or the slot has shown another request. So judge by the time.
	return res.expected, first < res.gain/2
}

// blame counts a restore that has not helped against its file or its model.
func (k *Keeper) blame(s *modelCache, a asked, res *restored, first time.Duration) {
	switch {
	case !res.alone: // another request may be the cause
	case res.file.Shared: // the prompt may differ from it earlier than its marks show
		k.missed(s, a, res.file, errors.New("the engine did not use the saved system prompt"))
	case res.seen && res.cached == 0 && !a.follows(res.file.Prompt): // sliding-window and hybrid models cannot roll back far
		k.mu.Lock()
		s.forwardOnlyUntil = time.Now().Add(firstPause)
		k.mu.Unlock()
	case !res.seen: // a response of one token ends in the step in which its prompt is processed
		first = first.Round(time.Millisecond)
		k.missed(s, a, res.file, fmt.Errorf("the response took %v, about as long as without the restored KV cache", first))
	case res.cached == 0: // a model that can roll back finds at least the template's first token
		k.giveUp(s, fmt.Errorf("the engine used none of about %d restored tokens", res.expected))
	default:
		k.missed(s, a, res.file, fmt.Errorf("the engine used %d of about %d restored tokens", res.cached, res.expected))
	}
}

// missed counts a restore that has not helped. It deletes the conversation's own file, so that its current prompt is worth saving
// again.
func (k *Keeper) missed(s *modelCache, a asked, f *File, why error) {
	if own := k.store.find(f.ID); own != nil && a.continues(f.Prompt) {
		k.store.remove(own)
	}
	k.mu.Lock()
	s.misses++
	misses := s.misses
	k.mu.Unlock()
	if misses >= maxMisses {
		k.giveUp(s, why)
	}
}

// noteFailedRequest records that the runner holds a restored file whose request has failed. The gateway or the client may send that
// request again.
func (k *Keeper) noteFailedRequest(s *modelCache, res *restored, options uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := &cachedTurn{prompt: res.file.Prompt, options: options, tokens: res.file.Tokens, number: 1, unjudged: res}
	s.held = slices.Insert(s.held[:min(len(s.held), maxHeld-1)], 0, t)
}

// watchAgain lets a repeated request judge the restore that was made for the failed one. It returns nil if held is no such restore.
func (k *Keeper) watchAgain(ctx context.Context, s *modelCache, a asked, held *cachedTurn) *restored {
	k.mu.Lock()
	defer k.mu.Unlock()
	res := held.unjudged
	if res == nil || s.runner == nil || !a.mayUse(res.file, s.origin) {
		return nil
	}
	held.unjudged = nil
	return k.watch(ctx, s, s.runner, res.slot, &restored{plan: res.plan, expected: a.tokensIn(res.file), took: res.took})
}
