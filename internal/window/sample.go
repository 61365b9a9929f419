package window

import (
	"cmp"
	"slices"
	"time"
)

// Sample is one load of a model, as /api/ps has shown it.
type Sample struct {
	Tokens     int
	Result     Result
	Size, VRAM int64
	At         time.Time
	// IsUnconfirmed says that a window has Fitted only as far as anybody can tell. It may be used again, but proves no room.
	IsUnconfirmed bool
	// Available is Memory.VRAM at the load, and for a miss the least since then.
	Available int64
	// Beside is the size of the other loaded models that have not spilled. Only a sample that has Coexisted has it.
	Beside int64
}

// Result is how a load has ended.
type Result uint8

// The results.
const (
	Fitted  Result = iota // the model is wholly on the GPU, or nothing shows otherwise
	Spilled               // a part of it is on the CPU
	Failed                // the engine has returned an error
	Evicted               // it has pushed out a pinned model
	Crashed               // the engine has died
	// Coexisted says that the model has fitted while other models were loaded. Ollama may still evict them to load it, because it
	// wants room to spare. But they can then return beside it.
	Coexisted
)

const (
	// missLasts is how long a window that spilled or failed to load is avoided.
	missLasts = 30 * time.Minute
	// harmLasts is how long a window that evicted a model or crashed the engine is avoided. One that has Coexisted is
	// trusted for as long, so that this evidence outlasts an earlier eviction.
	harmLasts = 6 * time.Hour
	// lastSpillLasts is how long a window that spilled is not advertised.
	lastSpillLasts = 24 * time.Hour
	// freedVRAM is how much VRAM other programs must free for a missed window to be tried again before missLasts is over.
	freedVRAM  = 1 << 30
	maxSamples = 32
)

// Missed reports whether the window did not fit for lack of memory, which other programs may free later.
func (s Sample) Missed() bool { return s.Result == Spilled || s.Result == Failed }

// IsValid reports whether the sample still counts when Ollama has so much VRAM.
func (s Sample) IsValid(vram int64, now time.Time) bool {
	switch {
	case s.Result == Fitted:
		return true
	case s.Missed():
		return now.Sub(s.At) < missLasts && vram < s.Available+freedVRAM
	}
	return now.Sub(s.At) < harmLasts
}

// Age forgets the samples that no longer hold. If VRAM was freed since the loaded window spilled, it sets Stranded: the model stays
// partly on the CPU, but its next load may fit.
func (r *Runner) Age(vram int64, now time.Time) {
	if r.Stranded != r.Loaded {
		r.Stranded = 0
	}

	for i, s := range r.Samples {
		if s.Missed() {
			r.Samples[i].Available = min(s.Available, vram)
		}
		isLoadedSpill := s.Result == Spilled && s.Tokens == r.Loaded
		vramWasFreed := vram >= s.Available+freedVRAM
		if isLoadedSpill && vramWasFreed {
			r.Stranded = r.Loaded
		}
	}
	r.Samples = slices.DeleteFunc(r.Samples, func(s Sample) bool { return !s.IsValid(vram, now) })

	r.LastSpill.Available = min(r.LastSpill.Available, vram)
	vramWasFreed := vram >= r.LastSpill.Available+freedVRAM
	if vramWasFreed || now.Sub(r.LastSpill.At) >= lastSpillLasts {
		r.LastSpill = Sample{}
	}
}

// FollowSpills updates LastSpill from a new sample.
func (r *Runner) FollowSpills(s Sample) {
	if s.Result == Spilled {
		r.LastSpill = s
	} else if s.supersedes(r.LastSpill) {
		r.LastSpill = Sample{}
	}
}

// Record adds a sample, and removes the older ones that it contradicts.
func Record(samples []Sample, s Sample) []Sample {
	// If a window that had fitted misses, another program has taken the memory, so the smaller ones prove nothing either. The smallest
	// stays for the estimate of the cost.
	hadFitted := func(old Sample) bool { return old.Result == Fitted && !old.IsUnconfirmed && old.Tokens >= s.Tokens }
	if s.Missed() && slices.ContainsFunc(samples, hadFitted) {
		smallest := samples[0].Tokens
		samples = slices.DeleteFunc(samples, func(old Sample) bool { return old.Result == Fitted && old.Tokens > smallest })
	}

	samples = slices.DeleteFunc(samples, s.supersedes)
	if len(samples) == maxSamples {
		oldest := slices.MinFunc(samples, func(a, b Sample) int { return a.At.Compare(b.At) })
		samples = slices.DeleteFunc(samples, func(old Sample) bool { return old == oldest })
	}

	samples = append(samples, s)
	slices.SortStableFunc(samples, func(a, b Sample) int { return cmp.Compare(a.Tokens, b.Tokens) })
	return samples
}

// supersedes reports whether the sample contradicts or repeats an older one.
func (s Sample) supersedes(old Sample) bool {
	switch {
	case s.IsUnconfirmed && old.Result == Spilled:
		return false
	case s.Result == Fitted && (old.Missed() || old.Result == Crashed):
		// What has fitted shows that smaller windows work too.
		return old.Tokens <= s.Tokens
	case s.Missed() && old.Result == Fitted:
		// What has missed shows that larger windows no longer fit either.
		return old.Tokens >= s.Tokens
	case s.Result == Coexisted && old.Result == Coexisted:
		return old.Tokens <= s.Tokens && old.Beside <= s.Beside
	case old.Result == Coexisted && (s.Missed() || s.Result == Crashed):
		return old.Tokens >= s.Tokens
	}

	bothMissed := old.Missed() && s.Missed()
	return old.Tokens == s.Tokens && (old.Result == s.Result || bothMissed)
}

// Knows reports whether a sample adds nothing to those of its window.
func (r *Runner) Knows(s Sample) bool {
	return slices.ContainsFunc(r.Samples, func(old Sample) bool {
		if s.IsUnconfirmed {
			return old.Tokens == s.Tokens && (old.Result == Fitted || old.Result == Spilled)
		}
		return old.Tokens == s.Tokens && old.Result == s.Result && !old.IsUnconfirmed
	})
}

// Has reports whether a load with this window has had that result.
func (r *Runner) Has(tokens int, result Result) bool {
	return slices.ContainsFunc(r.Samples, func(s Sample) bool { return s.Tokens == tokens && s.Result == result })
}
