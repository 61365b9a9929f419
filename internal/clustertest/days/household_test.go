package days_test

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

const (
	days = 3
	// desktopVRAM is the number of bytes that other programs always take.
	desktopVRAM = 512 << 20
	// tokensPerWord is the number of real tokens for which one generated token stands. That saves CPU time.
	tokensPerWord = 16
	// leastWindow is the number of tokens below which Ollama does not go.
	leastWindow = 4096
)

const (
	mainModel   = "main"
	secondModel = "second"
	taskModel   = "task"
	embedder    = "embed"
)

// shape is the size of a model's weights, and that of its KV cache for each token.
type shape struct{ weightsMiB, tokenKiB int64 }

// catalog has the shapes of common models, the smallest first.
var catalog = []shape{
	{940, 28}, {1930, 112}, {2400, 144}, {4460, 56}, {4700, 128}, {4980, 144}, {7000, 64}, {8600, 192}, {13600, 160}, {17700, 96}, {18900, 256},
}

// household is one PC, and what is done with it.
type household struct {
	seed    uint64
	kind    kind
	vramGiB int64
	slots   int // OLLAMA_NUM_PARALLEL, or 0
	models  []enginetest.Model
	days    [days][]activity

	hasLaptop bool // the last session of each activity enters at a second node, which has no models

	numCtx int    // what people's requests for the main model name, or 0
	pinned string // the model for which the front end sends keep_alive -1, or ""
}

func drawHousehold(seed uint64, k kind) *household {
	// The kinds have their own dice, so that a new kind changes no basic household.
	d := newDice(seed, 1)
	kindDice := newDice(seed, 2)

	h := &household{seed: seed, kind: k, vramGiB: pick[int64](d, 6, 8, 8, 12, 12, 16, 24)}
	if k == severalSlots {
		h.slots = pick(kindDice, 2, 4)
	}
	h.drawModels(d)

	habits := drawHabits(d, h)
	for day := range h.days {
		h.days[day] = habits.drawDay()
	}
	h.applyKind(kindDice)
	h.hasLaptop = newDice(seed, 3).oneIn(5)
	return h
}

func (h *household) drawModels(d dice) {
	// Both are in bytes a second.
	bandwidth := float64(d.between(180, 650)) * 1e9
	disk := float64(d.between(700, 3000)) * 1e6

	newModel := func(name string, s shape) enginetest.Model {
		size := float64(s.weightsMiB << 20)
		return enginetest.Model{Name: name, Size: s.weightsMiB << 20, PerToken: s.tokenKiB << 10, Pace: enginetest.Pace{
			Load:     time.Duration((1 + size/disk) * 1e9),
			TokenGap: time.Duration(tokensPerWord * (0.002 + size/bandwidth) * 1e9),
			Prefill:  40 * bandwidth / size,
		}}
	}

	// People choose a model that takes a good part of their GPU, and fits with Ollama's least window.
	drawLarge := func(name string) enginetest.Model {
		for {
			m := newModel(name, pick(d, catalog...))
			if m.Size >= h.vramGiB<<30/4 && h.largestWindow(m) >= leastWindow {
				return m
			}
		}
	}

	task := newModel(taskModel, pick(d, catalog[0], catalog[0], catalog[1]))
	embedding := newModel(embedder, shape{pick[int64](d, 260, 640), 4})
	embedding.Embedding = true
	embedding.ContextLength = 2048
	h.models = []enginetest.Model{drawLarge(mainModel), drawLarge(secondModel), task, embedding}
}

func (h *household) model(name string) enginetest.Model {
	return h.models[slices.IndexFunc(h.models, func(m enginetest.Model) bool { return m.Name == name })]
}

// sessions returns the sessions of all days.
func (h *household) sessions() (all []session) {
	for _, a := range slices.Concat(h.days[:]...) {
		all = append(all, a.sessions...)
	}
	return all
}

func requestsOf(sessions []session) (all []request) {
	for _, s := range sessions {
		all = append(all, s.requests...)
	}
	return all
}

// modelsOf returns the models that some sessions use.
func (h *household) modelsOf(sessions []session) []enginetest.Model {
	requests := requestsOf(sessions)
	return slices.DeleteFunc(slices.Clone(h.models), func(m enginetest.Model) bool {
		return !slices.ContainsFunc(requests, func(r request) bool { return r.model == m.Name })
	})
}

// largestWindow returns the largest context window with which a model fits on the GPU by itself.
func (h *household) largestWindow(m enginetest.Model) int {
	// The driver and llama.cpp take 1,280 MiB, and the rest is a margin.
	const reserved = 1440 << 20
	room := h.vramGiB<<30 - desktopVRAM - reserved - m.Size - m.Size/100
	perToken := (m.PerToken + m.PerToken/128) * int64(max(h.slots, 1))
	return min(int(room/perToken), 65536) / 1024 * 1024
}

// neededWindow returns the tokens of the longest prompt with its template and its response.
func (h *household) neededWindow() int {
	const template = 100
	longest := 0
	for _, r := range requestsOf(h.sessions()) {
		if r.model != embedder {
			longest = max(longest, sum(r.messages)+r.response)
		}
	}
	return longest + template
}

func sum(numbers []int) (total int) {
	for _, n := range numbers {
		total += n
	}
	return total
}
