package local

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// A load with the usual window is a guess. If a model then spills or is evicted, and a smaller window would have left room for it, the
// guess gives way: the usual window shrinks, and so does the loaded one. The caller holds the lock, unless a function takes it itself.

// guess is a runner that was loaded with its usual window.
type guess struct {
	held    cluster.Model
	tokens  int
	longest int // the longest prompt or the largest num_ctx since the load
	// loaded has the models that were loaded since then, want the GPU and have not expired, by their keys. The runner itself is one of them.
	loaded     map[string]cluster.Loaded
	isYielding bool // giveWay has been started, which happens only once
}

func newGuess(key string, held cluster.Model, l cluster.Loaded) *guess {
	return &guess{held: held, tokens: l.ContextLength, loaded: map[string]cluster.Loaded{key: l}}
}

// followGuesses starts giveWay for each guess that is in another model's way.
func (e *Engines) followGuesses(t cluster.Target, now time.Time) {
	for key, g := range e.usual.guesses {
		for _, l := range t.Loaded {
			g.loaded[keyIn(t, l)] = l
		}
		maps.DeleteFunc(g.loaded, func(key string, l cluster.Loaded) bool { return l.ExpiresAt.Before(now) || !e.wantsGPU(key) })

		// During a load, the list may show neither the new model nor the one that it replaces.
		if g.isYielding || e.state.IsLoading() {
			continue
		}

		if tokens := e.smallerWindow(t, key, g, now); tokens > 0 {
			usual := e.usual.byKey[key]
			usual.Tokens = tokens
			e.usual.byKey[key] = usual

			g.isYielding = true
			e.start(func(ctx context.Context) { e.giveWay(ctx, key, g) })
		}
	}
}

// smallerWindow returns the window to which a guess should shrink, or 0.
func (e *Engines) smallerWindow(t cluster.Target, key string, g *guess, now time.Time) int {
	// The guess is over once its runner has expired, or has got another window.
	isOver := g.loaded[key].ContextLength != g.tokens
	if isOver || !g.hasVictim(t) {
		return 0
	}

	var all int64
	for _, l := range g.loaded {
		all += l.Size
	}
	facts := e.factsOf(e.modelOf(g.held), t, g.held, now)
	return facts.GivesWay(g.tokens, g.longest, all-g.loaded[key].Size)
}

// hasVictim reports whether a model has spilled or was evicted since the guess was loaded.
func (g *guess) hasVictim(t cluster.Target) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(g.loaded)), func(key string) bool {
		l, isLoaded := loadedIn(t, key)
		return !isLoaded || hasSpilled(t, l)
	})
}

// giveWay reloads a guess with a smaller window if it is still loaded, and with it the models that have spilled. It takes the lock.
func (e *Engines) giveWay(ctx context.Context, key string, g *guess) {
	// A front end often sends its next request at once, which must not wait for this.
	for periodic.Sleep(ctx, residency.ListLag) && e.hasCallsOnGPU() {
	}
	e.deps.Prompts.MakeWay(ctx, "", cluster.CanonicalModel(g.held.Name), true)

	e.refresh(ctx)
	t := e.main()
	if slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool { return !e.mayReload(ctx, t, l) }) {
		return
	}

	shrunk, isWanted := e.awaitReplacement(ctx, key, func(t cluster.Target, _ cluster.Loaded) int {
		return e.smallerWindow(t, key, g, time.Now())
	})
	if !isWanted {
		return
	}

	all := []replacement{shrunk}
	for _, l := range t.Loaded {
		if spilled, isWanted := e.awaitReplacement(ctx, keyIn(t, l), e.windowIfSpilled); isWanted {
			all = append(all, spilled)
		}
	}
	e.replace(ctx, all, "a usual context window has left too little VRAM for another model")
}

// hasCallsOnGPU reports whether a model that has not spilled is in use. A load might evict it, and wait for that. It takes the lock.
func (e *Engines) hasCallsOnGPU() bool {
	t := e.main()
	return slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool { return !hasSpilled(t, l) && e.status(keyIn(t, l)).Calls > 0 })
}

// mayReload reports whether the node knows enough of a loaded model to load it again, or to load another one beside it. It knows neither
// the options of a program that uses Ollama directly, nor when its responses end. It takes the lock.
func (e *Engines) mayReload(ctx context.Context, t cluster.Target, l cluster.Loaded) bool {
	key := keyIn(t, l)
	if runner := e.status(key); runner.Calls == 0 && runner.Options == "" {
		// After an error the model is gone, which the next list shows.
		_ = e.noteRunningResponse(ctx, key, l)
	}
	return time.Since(e.status(key).PromptedAt) >= residency.OwnerPause && !isReplaced(t, l)
}

// windowIfSpilled is the windowChoice for a model that a reload may bring back to the GPU.
func (e *Engines) windowIfSpilled(t cluster.Target, l cluster.Loaded) int {
	if hasSpilled(t, l) && e.wantsGPU(keyIn(t, l)) {
		return l.ContextLength
	}
	return 0
}

// wantsGPU reports whether a runner's requests leave it to Ollama how many layers go to the GPU.
func (e *Engines) wantsGPU(key string) bool {
	return !strings.Contains(e.state.Status(key, time.Now()).Options, `"num_gpu"`)
}
