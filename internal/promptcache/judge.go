package promptcache

import (
	"context"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A restore may succeed and gain nothing: some models cannot go back to an earlier token, and some templates change a prompt's beginning
// in each turn. Not every route tells the cached tokens, so the node watches the slot while the engine begins with the prompt.

// restored is a file in a slot, whose request is about to be sent.
type restored struct {
	*plan
	expected int // tokens that the engine should find cached
	took     time.Duration

	answered     chan struct{} // closed when the engine has responded
	stopWatching context.CancelFunc
	watched      chan struct{} // closed when the following are valid
	seen, alone  bool          // the slot has shown the request; the engine had no other one
	cached       int
}

// watch looks at a slot until the engine has begun to read a prompt there.
func (k *Keeper) watch(ctx context.Context, s *seat, r Runner, slot int, res *restored) *restored {
	ctx, res.stopWatching = context.WithCancel(ctx)
	res.answered, res.watched, res.alone = make(chan struct{}), make(chan struct{}), true
	go func() {
		defer close(res.watched)
		for last := false; !last; {
			select {
			case <-res.answered:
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

// judge finds out whether a restore has helped, and gives up on the model if it has not. first is the time until the engine responded.
func (k *Keeper) judge(ctx context.Context, s *seat, res *restored, first time.Duration) *cluster.Restored {
	close(res.answered)
	<-res.watched // it ends with ctx
	tokens := min(res.cached, res.file.Tokens)
	switch {
	case ctx.Err() != nil:
		return nil
	case res.seen && res.cached < res.expected/4 && res.alone:
		k.giveUp(s, fmt.Errorf("the engine has used %d of about %d restored tokens", res.cached, res.expected))
		return nil
	case res.seen && res.cached >= res.expected/4:
	case first < res.gain/2: // the answer was over too soon to be seen, or took another slot
		tokens = res.expected
	case res.alone && !res.seen: // an answer of one token ends in the step in which its prompt is read
		k.giveUp(s, fmt.Errorf("the answer took %v, about as long as without the file", first.Round(time.Millisecond)))
		return nil
	default:
		return nil
	}
	k.mu.Lock()
	s.pause = 0
	k.mu.Unlock()
	spared := duration(float64(tokens-res.expected+res.tokens) * res.perToken)
	return &cluster.Restored{Tokens: tokens, From: k.deps.View().NameOrID(res.from), Took: res.took, Saved: max(spared-res.took, 0)}
}
