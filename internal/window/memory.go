package window

import (
	"cmp"
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// inUseFor is how long after a response its model counts as in use.
	inUseFor = time.Minute
	// pinnedFor is how far away the expiry of a pinned model is at least.
	pinnedFor = 30 * cluster.PerDay

	// The parts of the memory that models may take. Ollama evicts other models for one that needs more than sharedPart of the rest.
	gpuPart, ramPart, sharedPart = 0.9, 0.75, 0.8
	// blindGrowth is the bytes that a window may take at least, if the memory is unknown and no spill would show.
	blindGrowth = 2 << 30
	// step is the multiple of tokens to which a limit of memory is rounded down.
	step = 2048
)

// use says when a loaded model last responded. Each response moves its expiry, also one to a program that uses the engine directly.
type use struct{ expiresAt, at time.Time }

// noteUses reads the expiries of the loaded models. The caller holds the lock.
func (s *Sizer) noteUses(t cluster.Target, now time.Time) {
	uses := make(map[string]use, len(t.Loaded))
	for _, l := range t.Loaded {
		u := s.uses[l.Name]
		if !u.expiresAt.Equal(l.ExpiresAt) {
			u = use{l.ExpiresAt, now}
		}
		uses[l.Name] = u
	}
	s.uses = uses
}

func isPinned(l cluster.Loaded, now time.Time) bool { return l.ExpiresAt.Sub(now) > pinnedFor }

// cost is the memory that a model takes, in bytes.
type cost struct{ fixed, perToken float64 }

// costOf estimates it from the model's file, or else from its size.
func costOf(t cluster.Target, held cluster.Model) cost {
	const usualShare, least, most = 1 << 15, 1 << 10, 160 << 10 // a dense 8B model of 5 GB takes 128 KiB for a token
	c := cost{fixed: float64(held.Size), perToken: float64(min(max(held.Size/usualShare, least), most))}
	if f := held.Footprint; f != nil && f.PerToken > 0 {
		c = cost{fixed: float64(f.Weights), perToken: float64(cmp.Or(f.PerLaterToken, f.PerToken))}
	}
	c.perToken *= float64(max(t.Slots.Total, 1))
	return c
}

func (c cost) with(tokens int) float64 { return c.fixed + float64(tokens)*c.perToken }

// tokensIn returns the largest window with which the model fits into so many bytes.
func (c cost) tokensIn(bytes float64) int {
	return int(min(max(bytes-c.fixed, 0)/c.perToken, largestSetting)) / step * step
}

// isOnGPU reports whether the model lies wholly on the GPU with its default window.
func (m *model) isOnGPU(t cluster.Target, held cluster.Model) bool {
	base := cmp.Or(m.base, m.told)
	switch {
	case m.wholeAt > 0:
		return true
	case m.splitAt > 0 && m.splitAt <= base, !t.Machine().Accelerated():
		return false
	}
	fast := t.Machine().ForModels().Fast.Total
	return fast == 0 || costOf(t, held).with(base) <= gpuPart*float64(fast)
}

// lastingLimit returns how far a model may grow by the settings, its training and the size of its memory. It seldom changes.
func (s *Sizer) lastingLimit(t cluster.Target, m *model, held cluster.Model) int {
	limit := min(s.config.maxFor(held), m.trained)
	if !m.mostUntil.IsZero() {
		limit = min(limit, m.most)
	}
	if c, crashed := s.crashes[m.digest]; crashed {
		limit = min(limit, c.most)
	}
	c, room, onGPU := costOf(t, held), t.Machine().ForModels(), m.isOnGPU(t, held)
	switch {
	case onGPU && room.Fast.Total == 0: // a spill will show
		return limit
	case onGPU:
		return min(limit, max(c.tokensIn(gpuPart*float64(room.Fast.Total)), m.wholeAt))
	case room.All.Total == 0:
		return min(limit, c.tokensIn(c.fixed+max(c.fixed, blindGrowth)))
	}
	return min(limit, c.tokensIn(ramPart*float64(room.All.Total)))
}

// Largest returns the largest window that a model's training and a node's memory allow, whatever the settings; 0 if that is unknown.
// A model that fits on the GPU stays there with it.
func Largest(t cluster.Target, held cluster.Model) int {
	room := t.Machine().ForModels()
	unknownVRAM := t.Machine().Accelerated() && room.Fast.Total == 0
	if held.Footprint == nil || room.All.Total == 0 || unknownVRAM {
		return 0
	}
	unlimited := Sizer{config: Config{Max: largestSetting}}
	return unlimited.lastingLimit(t, &model{trained: held.Footprint.Context, told: cluster.UsualContext}, held)
}

// limit returns how far a model may grow now: into free memory, and into that of other models which nobody needs.
func (s *Sizer) limit(t cluster.Target, m *model, held cluster.Model) int {
	c, room, onGPU := costOf(t, held), t.Machine().ForModels(), m.isOnGPU(t, held)
	now, busy := time.Now(), s.deps.Busy() > 0
	own, _ := m.loadedIn(t)
	var all, needed float64 // bytes of all loaded models, and of the others that must stay
	for _, l := range t.Loaded {
		size := float64(l.Size)
		if onGPU {
			size = float64(l.VRAM)
		}
		all += size
		switch {
		case l.Name == own.Name:
			c.fixed = max(c.fixed, float64(l.Size)-float64(l.ContextLength)*c.perToken)
		case busy, isPinned(l, now), now.Sub(s.uses[l.Name].at) < inUseFor:
			needed += size
		}
	}
	total, bytes := room.All.Total, math.Inf(1)
	if onGPU {
		total = room.Fast.Total
	} else if total > 0 { // other programs may have taken much of it
		bytes = ramPart*float64(room.All.Free) + all - needed
	}
	beside := sharedPart * (float64(total) - needed)
	evictsAnyway := m.tokens == 0 && total > 0 && c.with(cmp.Or(m.base, m.told)) > beside
	switch {
	case needed == 0:
	case evictsAnyway:
		bytes += needed
	default:
		bytes = min(bytes, beside)
	}
	return min(s.lastingLimit(t, m, held), c.tokensIn(bytes))
}
