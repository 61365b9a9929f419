package schedule

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file estimates how much of a prompt an engine has in its KV cache. A prompt is known by the digests of its prefixes.

const (
	// maxPrompts is the number of prompts that a gateway remembers for each model on a node.
	maxPrompts = 16
	// minKeptPrompts is the least number of prompts that an engine keeps cached: llama.cpp keeps some in memory besides its slots.
	minKeptPrompts = 8
)

// rememberPrompt records a prompt as the newest one in the engine's KV cache. It replaces the prompt that it continues, or the
// oldest one if the list is full.
func (stats *modelStats) rememberPrompt(prompt []cluster.Prefix) {
	isContinued := func(old []cluster.Prefix) bool { return commonPrefix(prompt, old) == len(old) }
	i := slices.IndexFunc(stats.prompts, isContinued)
	if i >= 0 {
		stats.prompts = slices.Delete(stats.prompts, i, i+1)
	}

	older := stats.prompts[:min(len(stats.prompts), maxPrompts-1)]
	stats.prompts = slices.Insert(older, 0, prompt)
}

// cachedBytes returns how much of the prompt the engine should have cached, if it keeps the given number of prompts.
func (stats *modelStats) cachedBytes(r *cluster.Claim, keeps int) (bytes int) {
	for _, old := range stats.prompts[:min(keeps, len(stats.prompts))] {
		if n := commonPrefix(r.Prefix, old); n > 0 {
			bytes = max(bytes, r.Prefix[n-1].Bytes)
		}
	}
	return bytes
}

// findCached corrects the cached bytes of a bid by what is known of the conversation and of the size of the KV cache.
func (b *bid) findCached(c *conversation, now time.Time) {
	h := b.stats.home
	if c.home == h {
		b.cachedBytes = max(b.cachedBytes, c.cached)
	}

	// If later prompts have filled the cache, only the part that other conversations share is left.
	size := h.size(now)
	wasEvicted := size > 0 && c.turns > 1 && float64(h.bytesSince(c.id)) > size
	if wasEvicted {
		b.lostBytes = max(b.cachedBytes-c.shared, 0)
		b.cachedBytes -= b.lostBytes
	}
}

// considerRestore lowers the bid's prefill time if restoring a file of the persistent KV cache would be quicker. The engine's node
// decides by itself whether it uses one.
func (b *bid) considerRestore(r *cluster.Claim, secondsPerByte float64) {
	for i, saved := range r.Saved {
		remainingBytes := float64(max(r.PromptBytes-saved.Bytes, 0))
		takes := saved.Takes.Seconds() + remainingBytes*secondsPerByte
		if saved.For == b.state.id && takes < b.idlePrefill {
			b.idlePrefill = takes
			b.restores = &r.Saved[i]
		}
	}
}

// forgetPrompts records that the engine has unloaded the model.
func (stats *modelStats) forgetPrompts() {
	stats.prompts = nil
	stats.home.entries = nil
	for _, c := range stats.home.residents {
		c.cached = 0
	}
}

// commonPrefix returns the number of equal digests at the beginning of two prompts.
func commonPrefix(a, b []cluster.Prefix) int {
	n := 0
	for n < len(a) && n < len(b) && a[n].Digest == b[n].Digest {
		n++
	}
	return n
}

// forgetPrompt undoes rememberPrompt for a prompt that the engine has not processed.
func (stats *modelStats) forgetPrompt(prefix []cluster.Prefix) {
	stats.prompts = slices.DeleteFunc(stats.prompts, func(kept []cluster.Prefix) bool { return slices.Equal(kept, prefix) })
}
