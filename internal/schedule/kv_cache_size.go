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
	// maxCacheEntries is the number of conversations whose order is known for each cache.
	maxCacheEntries = 64
	// sizeStep is the factor by which one turn may change the size of a cache.
	sizeStep = 1.1
	// regrowsIn is the time in which the size of a cache is assumed to double, because a miss may have had another cause.
	regrowsIn = 30 * time.Minute
)

// kvCache is what is known of the size of an engine's cache for one model, in bytes of prompts.
type kvCache struct {
	entries     []cacheEntry // ordered by the ends of their responses, the newest first
	learnedSize float64      // the learned size; 0 until the engine has lost a prompt
	learnedAt   time.Time

	// doubts grows each time that the engine reports an implausible number of cached tokens, and falls to -1 with plausible ones.
	doubts int
	// skippedGuesses counts the responses from which no speed was learned, because they may have hit the cache or missed it.
	skippedGuesses int
}

// cacheEntry is the last prompt of a conversation in an engine.
type cacheEntry struct {
	id    uint32
	bytes int
}

// touch records that a turn has ended: its prompt is now the newest one in the cache.
func (k *kvCache) touch(c *conversation) {
	k.entries = slices.DeleteFunc(k.entries, func(u cacheEntry) bool { return u.id == c.id })
	older := k.entries[:min(len(k.entries), maxCacheEntries-1)]
	k.entries = slices.Insert(older, 0, cacheEntry{id: c.id, bytes: c.bytes})
}

// bytesSince returns how much the cache must hold to have a conversation's last prompt: that prompt, and all later ones.
func (k *kvCache) bytesSince(id uint32) (bytes int) {
	for _, u := range k.entries {
		bytes += u.bytes
		if u.id == id {
			break
		}
	}
	return bytes
}

// size returns how many bytes the cache probably keeps, 0 if no bound is known.
func (k *kvCache) size(now time.Time) float64 {
	return k.learnedSize * (1 + now.Sub(k.learnedAt).Seconds()/regrowsIn.Seconds())
}

// judgeCount records whether the engine's latest count of cached tokens is plausible. It returns true if that count and most
// earlier ones are.
func (k *kvCache) judgeCount(plausible bool) bool {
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
func (k *kvCache) learnHit(bytes float64, now time.Time) {
	if size := k.size(now); size > 0 && bytes > size {
		k.learnedSize = min(bytes, size*sizeStep)
		k.learnedAt = now
	}
}

// learnMiss records that the cache has failed to hold the given number of bytes. A known size shrinks by at most two steps.
func (k *kvCache) learnMiss(bytes float64, now time.Time) {
	size := k.size(now)
	switch {
	case size == 0:
		k.learnedSize = bytes / sizeStep
	case bytes < size*sizeStep:
		// The new size lies half a step below the miss.
		belowMiss := min(size, bytes/math.Sqrt(sizeStep))
		k.learnedSize = max(belowMiss, size/sizeStep/sizeStep)
	default:
		// The learned size already explains the miss.
		return
	}
	k.learnedAt = now
}

// mergeSize takes the size that another gateway has learned, 0 if it knows none. Each gateway sees only its own turns, so the
// new size is the geometric mean of both.
func (k *kvCache) mergeSize(bytes float64, now time.Time) {
	if bytes > 0 {
		k.learnedSize = math.Sqrt(bytes * cmp.Or(k.size(now), bytes))
		k.learnedAt = now
	}
}
