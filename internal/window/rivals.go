package window

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A grown window may leave no room for a second model. Each of them then evicts the other, so they take turns. Once the node has seen
// that, it prefers a window with which both can stay loaded. That is never a limit: a prompt that needs more still gets it.

// rivalReturnsWithin is how long room is left for other models after their last use. It is Ollama's default keep-alive.
const rivalReturnsWithin = 5 * time.Minute

// Rivals are the other models that have evicted a model with a grown window.
type Rivals struct {
	Size   int64
	Tokens int       // the window that left no room for them
	UsedAt time.Time // when other models were last used
}

// FollowRivals updates Rivals. others is the size of the other loaded models, and usedAt their last use. grown is the window that the node
// has given the model, or 0 if it has not grown, has expired or was stopped.
func (r *Runner) FollowRivals(grown int, others int64, usedAt, now time.Time) {
	if now.Sub(r.Rivals.UsedAt) >= harmLasts {
		r.Rivals = Rivals{}
	}
	if others == 0 {
		return
	}
	r.Rivals.UsedAt = usedAt

	if wasEvicted := grown > 0 && r.Loaded == 0; wasEvicted {
		r.Rivals.Size = others
		r.Rivals.Tokens = grown
	}
}

// besideRivals returns the largest window beside which the rivals may be able to load. It is more than largestBeside, because
// Ollama wants room to spare only for the model that it loads last.
func (f *Facts) besideRivals(c Cost) int {
	total := f.Memory.shared()
	if total == 0 {
		return f.Rivals.Tokens
	}
	return min(f.Rivals.Tokens, c.tokensIn(float64(total)-float64(f.Rivals.Size)/cluster.SharedPart))
}

// roomBesideRivals returns the tokens that the response keeps when a window leaves room for the rivals.
func (n Need) roomBesideRivals() int {
	// This is the most that cluster.Outgrows reserves.
	const longResponse = 4096
	return min(max(n.Output, responseRoom), longResponse)
}

// preferred returns the largest window that a growing prompt should get, for the sake of the rivals. It is unbounded if no window
// holds the prompt and its response beside them.
func (d *decision) preferred() int {
	// If both fit with room to spare, the eviction had another cause, such as OLLAMA_MAX_LOADED_MODELS.
	together := d.cost.bytesFor(d.Rivals.Tokens) + float64(d.Rivals.Size)
	if together <= cluster.SharedPart*float64(d.Memory.shared()) {
		return unbounded
	}

	// Beside a pinned model, any eviction would keep the smaller window from growing again.
	smallest := roundUp(d.Prompt + d.roomBesideRivals())
	largest := d.besideRivals(d.cost)
	if d.Memory.Pinned > 0 || smallest > largest || d.now.Sub(d.Rivals.UsedAt) >= rivalReturnsWithin {
		return unbounded
	}

	// The middle leaves room both for the next turns and for an error in the estimate. Another eviction halves the range.
	return max(roundDown((smallest+largest)/2), d.provenBeside(d.Rivals.Size), d.Default)
}
