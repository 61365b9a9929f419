package selftest

import (
	"context"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// If the model spills out of VRAM, a smaller window is tried: up to maxTries times in all, and only within triesWithin.
	maxTries    = 3
	triesWithin = time.Minute

	responseRoom = 1024 // tokens that a node keeps free for the response

	// listLag is how long another node's entry may still list a model's old state after a load.
	listLag = 10 * time.Second
)

// largestWindow has the node grow the context window as far as it advertises, and reports the window that works.
func (r *run) largestWindow(ctx context.Context, s *subject) api.Check {
	if obstacle := r.admitGrowth(ctx, s); obstacle.Result != "" {
		return obstacle
	}

	usual := s.window()
	advertised := s.advertised()
	switch {
	case !cluster.WorthGrowing(usual, advertised):
		return skipped("the window has %d tokens; the model, the memory or context.max allows little or no more", usual)
	case s.spills():
		return skipped("the model does not fit on the GPU even with %d tokens", usual)
	}

	began := time.Now()
	desired := advertised
	for try := 1; ; try++ {
		if err := r.grow(ctx, s, desired); err != nil {
			return failed(fmt.Sprintf("with a window for %d tokens: %v", desired, err),
				"Look for the cause in the engine's log; if it ran out of memory, lower context.max")
		}
		if !s.spills() {
			return s.grownFrom(usual, advertised)
		}

		desired = min(s.advertised(), s.window()*7/8)
		if try == maxTries || time.Since(began) > triesWithin || !cluster.WorthGrowing(usual, desired) {
			return skipped("the model fits on the GPU with %d tokens, but not with %d", usual, s.window())
		}
		if obstacle := r.admitGrowth(ctx, s); obstacle.Result != "" {
			return obstacle
		}

		// Without an unload, the node would keep the window that it has just used.
		if err := r.unloadFrom(ctx, s); err != nil {
			return failed(err.Error(), readLogRemedy)
		}
	}
}

// admitGrowth returns why the model must not be reloaded with a larger window, or the zero Check.
func (r *run) admitGrowth(ctx context.Context, s *subject) api.Check {
	if obstacle := r.admit(ctx, s, []string{s.model}); obstacle.Result != "" {
		return obstacle
	}
	if !s.IsMain() || s.advertised() == 0 {
		return skipped("the node does not choose this model's context window")
	}

	for _, l := range s.Loaded {
		if cluster.CanonicalModel(l.Name) != s.model || s.isPinned(l) || !r.owns(ctx, s) {
			return skipped("a larger window could disturb %s; unload it and test again", l.Name)
		}
	}

	s.loadedByTest = true
	return api.Check{}
}

// grow sends a short prompt, but has the node size the context window as for a long one. A really long prompt could take an hour on a CPU.
func (r *run) grow(ctx context.Context, s *subject, window int) error {
	body := chat(question, 1)
	body["think"] = false
	body["keep_alive"] = keepAlive
	before := s.window()
	promptTokens := window - min(responseRoom, window/8)
	if _, err := r.send(ctx, s, s, s.encode(body), promptTokens); err != nil {
		return err
	}

	// Wait until the node lists the model with its new window.
	for began := time.Now(); time.Since(began) < listLag; {
		r.refresh(ctx, s)
		loaded, isLoaded := s.LoadedModel(s.model)
		hasChanged := isLoaded && loaded.ContextLength != before
		if hasChanged || !periodic.Sleep(ctx, time.Second/4) {
			break
		}
	}
	return nil
}

// grownFrom returns the result of the check, given the window before it and the one that the node had expected to reach.
func (s *subject) grownFrom(usual, advertised int) api.Check {
	if s.window() <= usual {
		return skipped("the window stayed at %d tokens; free some memory and test again", usual)
	}

	c := passed("grew from %d to %d tokens", usual, s.window())
	if s.window() < advertised {
		c.Detail += fmt.Sprintf("; the estimate was %d", advertised)
	}
	c.Model = s.model
	c.Context = s.window()
	return c
}

// advertised returns the largest window that the node expects to work, or 0 if it chooses none.
func (s *subject) advertised() int {
	held, _ := s.Model(s.model)
	return held.MaxContext
}

// spills reports whether the model runs partly or wholly on the CPU, although the node has a GPU.
func (s *subject) spills() bool {
	loaded, _ := s.LoadedModel(s.model)
	return s.Machine().FitOf(loaded) == cluster.Spilled
}
