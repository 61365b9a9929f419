package enginetest

import (
	"sort"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest/sched"
)

// This file decides the window, the slots and the VRAM of a load. The caller of its methods holds
// the lock.

const (
	driverVRAM = 256 << 20 // bytes that the driver takes for each loaded model
	spareVRAM  = 1 << 30   // bytes that llama.cpp leaves free

	// contextStep is the number of tokens of which a fitted window is a multiple.
	contextStep = 256
	// sharedSlots is how many requests run at once in a shared KV cache.
	sharedSlots = 4
	// roomForSlots is the free memory, besides the weights, without which Ollama tries no shared cache.
	roomForSlots = 2 << 30
	// leastSharedSlidingContext is the least window with which a sliding-window model gets shared slots.
	leastSharedSlidingContext = 131072
)

// layout is how a model is loaded.
type layout struct {
	context  int  // context length in tokens
	slots    int  // number of requests that run at once
	isShared bool // the slots have one KV cache of that length together, and not one each
}

// sizeOf returns the bytes of the weights, the KV cache and the compute buffers.
func (l layout) sizeOf(model Model) int64 {
	cache := model.cacheBytes(l)
	computeBuffers := model.Size/100 + cache/128
	return model.Size + cache + computeBuffers
}

// widened returns the layout with the largest window that fits into so many bytes. The window never
// shrinks, even if it does not fit.
func (l layout) widened(model Model, bytes int64) layout {
	withSteps := func(n int) layout {
		wider := l
		wider.context = max(min(n*contextStep, model.ContextLength), l.context)
		return wider
	}
	steps := model.ContextLength/contextStep + 1
	return withSteps(sort.Search(steps, func(n int) bool { return withSteps(n+1).sizeOf(model) > bytes }))
}

// plan returns how a call's model would be loaded beside the loaded ones.
func (m *memory) plan(c *call, loaded []sched.Runner) layout {
	l := layout{context: c.context, slots: max(m.slots, 1)}
	if m.gpu == nil {
		return l
	}
	if c.model.Embedding && m.gpu.Timed {
		l.slots = 1
	}

	if shared, ok := m.planShared(c, loaded); ok {
		l = shared
	}
	if c.isFitted {
		l = l.widened(c.model, m.usableMemory(loaded))
	}
	return l
}

// planShared returns the least layout with shared slots, and whether Ollama would choose it.
func (m *memory) planShared(c *call, loaded []sched.Runner) (layout, bool) {
	isLeftToOllama := m.slots == 0 && c.mayShare
	if !isLeftToOllama || c.model.Embedding || m.gpu.isAbsent() {
		return layout{}, false
	}

	l := layout{context: c.context, slots: sharedSlots, isShared: true}
	if c.isFitted && c.model.SlidingWindow > 0 {
		l.context = min(leastSharedSlidingContext, c.model.ContextLength)
	}
	hasRoom := c.model.Size+roomForSlots <= m.believedFree(loaded)
	return l, hasRoom && l.sizeOf(c.model) <= m.usableMemory(loaded)
}

// fits reports whether a model can load without an eviction. Ollama takes a smaller window rather
// than evict a model, if it believes that there is room for the weights.
func (m *memory) fits(req sched.Request, loaded []sched.Runner) bool {
	c := m.calls[req.ID]
	if m.gpu == nil || m.gpu.isAbsent() && !c.isFitted {
		return true
	}

	l := m.plan(c, loaded)
	if l.sizeOf(c.model) > m.usableMemory(loaded) {
		return false
	}
	isReduced := c.isFitted && l.context < c.model.ContextLength
	return !isReduced || m.gpu.isAbsent() || c.model.Size <= m.believedFree(loaded)
}

// usableMemory returns the bytes into which llama.cpp fits a model.
func (m *memory) usableMemory(loaded []sched.Runner) int64 {
	if m.gpu.isAbsent() {
		return m.usableRAM(loaded)
	}

	free := m.freeVRAM(loaded)
	if m.gpu.Pages || m.gpu.Unified {
		// Here llama.cpp sees no other program, and Ollama tells it only of its own models.
		free = m.leftByModels(loaded)
	}
	return max(free-driverVRAM-spareVRAM, 0)
}

// usableRAM returns what a model may take without a GPU: half of the RAM that other models leave.
func (m *memory) usableRAM(loaded []sched.Runner) int64 {
	free := m.gpu.RAM
	for _, l := range m.describe(loaded) {
		free -= l.Size
	}
	return max(free/2, 0)
}

// place divides a model between the VRAM and the RAM, and gives it a KV cache.
func (m *memory) place(l *loadedModel) error {
	l.vram = l.Size
	if m.gpu == nil {
		return nil
	}

	l.Size = l.sizeOf(l.Model)
	l.vram = min(l.Size, m.usableMemory(m.sched.List()))
	if m.gpu.isAbsent() {
		l.vram = 0
	}
	if l.Size-l.vram > m.gpu.RAM {
		return errNoMemory
	}

	l.cache = newKVCache(len(m.history), l.layout, m.queue)
	if m.gpu.Timed || l.isShared {
		l.cache.capacity = int(promptCacheBytes / l.PerToken)
	}
	if m.gpu.Timed {
		m.startTimedRunner(l)
	}
	return nil
}
