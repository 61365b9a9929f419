package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// No engine reports how many prompts its KV cache keeps. This file learns that from turns that return to the engine of the
// previous turn. It assumes that the engine evicts the least recently used prompt.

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
	uses    []use   // ordered by the ends of their responses, the newest first
	keeps   float64 // the learned size; 0 until the engine has lost a prompt
	keepsAt time.Time
	doubts  int // grows with each implausible count of cached tokens, and falls to -1 with plausible ones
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
		bytes += u.bytes
		if u.id == id {
			break
		}
	}
	return bytes
}

// size returns how many bytes the cache probably keeps, 0 if no bound is known.
func (k *keeping) size(now time.Time) float64 {
	return k.keeps * (1 + now.Sub(k.keepsAt).Seconds()/regrowsIn.Seconds())
}

// believes records whether the engine's latest count of cached tokens is plausible. It returns true if that count and most
// earlier ones are.
func (k *keeping) believes(plausible bool) bool {
	const (
		doubtsPerError = 2
		doubtsCeiling  = 4 * maxDoubts
	)
	if plausible {
		k.doubts = max(k.doubts-1, -1)
	} else {
		k.doubts = min(max(k.doubts, 0)+doubtsPerError, doubtsCeiling)
	}
	return plausible && k.doubts <= maxDoubts
}

// learnHit records that the cache has held the given number of bytes. Step by step, that undoes a miss that had another cause.
func (k *keeping) learnHit(bytes float64, now time.Time) {
	if size := k.size(now); size > 0 && bytes > size {
		k.keeps = min(bytes, size*keepsStep)
		k.keepsAt = now
	}
}

// learnMiss records that the cache has failed to hold the given number of bytes. A known size shrinks by at most two steps.
func (k *keeping) learnMiss(bytes float64, now time.Time) {
	size := k.size(now)
	switch {
	case size == 0:
		k.keeps = bytes / keepsStep
	case bytes < size*keepsStep:
		belowMiss := min(size, bytes/math.Sqrt(keepsStep))
		k.keeps = max(belowMiss, size/keepsStep/keepsStep)
	default: // the learned size already explains the miss
		return
	}
	k.keepsAt = now
}

// hearSize takes the size that another gateway has learned, 0 if it knows none. Each gateway sees only its own turns, so the
// new size is the geometric mean of both.
func (k *keeping) hearSize(bytes float64, now time.Time) {
	if bytes > 0 {
		k.keeps = math.Sqrt(bytes * cmp.Or(k.size(now), bytes))
		k.keepsAt = now
	}
}
