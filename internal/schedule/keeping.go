package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// No engine tells how many prompts its cache keeps. This file learns that from turns that return to their home. It assumes that the
// engine drops the prompt that it has not used for the longest time.

const (
	// maxUses is the number of conversations whose order is known for each home.
	maxUses = 64
	// keepsStep is the factor by which one turn may change the size of a cache.
	keepsStep = 1.1
	// regrowsIn is the time in which the size of a cache is assumed to double, because a miss may have had another cause.
	regrowsIn = 30 * time.Minute
)

// keeping is what is known of the size of an engine's cache for one model, in bytes of prompts.
type keeping struct {
	uses    []use   // by the ends of their responses, the last one first
	keeps   float64 // 0 until the engine has lost a prompt
	keepsAt time.Time
	doubts  int // grows with each count of cached tokens that cannot be right; -1 after right ones
}

// use is the last prompt of a conversation in an engine.
type use struct {
	id    uint32
	bytes int
}

// use records that a turn has ended: its prompt is now the newest one in the cache.
func (k *keeping) use(c *conversation) {
	k.uses = slices.DeleteFunc(k.uses, func(u use) bool { return u.id == c.id })
	k.uses = slices.Insert(k.uses[:min(len(k.uses), maxUses-1)], 0, use{c.id, c.bytes})
}

// bytesSince returns how much the cache must hold to have a conversation's last prompt: that prompt, and all later ones.
func (k *keeping) bytesSince(id uint32) (bytes int) {
	for _, u := range k.uses {
		if bytes += u.bytes; u.id == id {
			break
		}
	}
	return bytes
}

// size returns how many bytes the cache probably keeps, 0 if no bound is known.
func (k *keeping) size(now time.Time) float64 {
	return k.keeps * (1 + now.Sub(k.keepsAt).Seconds()/regrowsIn.Seconds())
}

// believes takes whether a count of cached tokens can be right. It returns true if that count and most earlier ones can.
func (k *keeping) believes(plausible bool) bool {
	if plausible {
		k.doubts = max(k.doubts-1, -1)
	} else {
		k.doubts = min(max(k.doubts, 0)+2, 4*maxDoubts)
	}
	return plausible && k.doubts <= maxDoubts
}

// learnHit takes a number of bytes that the cache has held. It undoes a miss that had another cause, step by step.
func (k *keeping) learnHit(bytes float64, now time.Time) {
	if size := k.size(now); size > 0 && bytes > size {
		k.keeps, k.keepsAt = min(bytes, size*keepsStep), now
	}
}

// learnMiss takes a number of bytes that the cache has not held.
func (k *keeping) learnMiss(bytes float64, now time.Time) {
	switch size := k.size(now); {
	case size == 0:
		k.keeps = bytes / keepsStep
	case bytes < size*keepsStep:
		k.keeps = max(min(size, bytes/math.Sqrt(keepsStep)), size/keepsStep/keepsStep)
	default:
		return
	}
	k.keepsAt = now
}

// hearSize takes the size that another gateway has learned, 0 if it knows none. Each gateway sees only its own turns, so they meet halfway.
func (k *keeping) hearSize(bytes float64, now time.Time) {
	if bytes > 0 {
		k.keeps, k.keepsAt = math.Sqrt(bytes*cmp.Or(k.size(now), bytes)), now
	}
}
