package selftest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	speedBytes = 2000 // size of the prompt that measures the speeds
	// The long prompt has at most longTokens, and should take at most longSeconds.
	longTokens  = 8192
	longSeconds = 60

	readLogRemedy = "Look for the cause in the engine's log; if it ran out of memory, use a smaller model or context length"
)

// testEngine runs the checks of one engine. It leaves out those that depend on a check which has not passed.
func (r *run) testEngine(ctx context.Context, s *subject, models []string) {
	check := func(name string, do func(context.Context, *subject) api.Check) bool {
		return r.check(ctx, s.Name(), name, func(ctx context.Context) api.Check {
			// Clients may have come since the last check, so the engine is admitted anew each time.
			if obstacle := r.admit(ctx, s, models); obstacle.Result != "" {
				return obstacle
			}
			// All later checks use the model that the first one has chosen.
			models = []string{s.model}

			c := do(ctx, s)
			c.Model = s.model
			return c
		})
	}

	s.works = check("prompt", r.prompt)
	if !s.works {
		return
	}
	check("gpu", onGPU)
	if check("speed", r.speed) {
		check("long-prompt", r.longPrompt)
	}
	check("kv-cache", r.kvCache)
}

// prompt checks that the model responds to a short prompt with text.
func (r *run) prompt(ctx context.Context, s *subject) api.Check {
	r.subjects = append(r.subjects, s)
	got, err := r.sendPrompt(ctx, s, s, question)
	if err != nil {
		return s.failedPrompt(err)
	}
	if got.pieces == 0 {
		return failed(s.model+" generated no text", "Pull the model again, or test with another one")
	}

	s.baseTokens = got.PromptTokens
	return passed("%s began to respond after %v", s.model, got.first.Round(time.Millisecond))
}

// failedPrompt returns the check for a prompt that has failed.
func (s *subject) failedPrompt(err error) api.Check {
	if !errors.Is(err, errGarbage) {
		return failed(err.Error(), readLogRemedy)
	}

	remedy := "restart the engine " + s.Name()
	if s.IsMain() {
		remedy = s.Node.HowToFindTheGPU()
	}
	return failed(err.Error(), "Unless the model does that everywhere, the GPU is in a bad state: "+remedy)
}

// onGPU checks that the whole model is in VRAM, if the node has a GPU.
func onGPU(_ context.Context, s *subject) api.Check {
	loaded, isLoaded := s.LoadedModel(s.model)
	held, _ := s.Model(s.model)

	// An Ollama that cannot read its runner's log reports the size of the weights as VRAM, even without a GPU.
	looksGuessed := loaded.VRAM > 0 && loaded.VRAM == loaded.Size && loaded.Size <= held.Size
	isUnreliable := looksGuessed && !s.Machine().Accelerated()
	if !isLoaded || !s.Engine.Can().TellsSizes || isUnreliable {
		return skipped("the engine does not report where the model runs")
	}

	// An Ollama that has found no GPU reports 0 for both sizes.
	switch fit := s.Machine().FitOf(loaded); {
	case fit == cluster.FitUnknown:
		return skipped("it is unknown whether the whole model is in VRAM: Ollama would not report a spill, and the GPU's driver does not tell")
	case fit == cluster.Fitted:
		return passed("100%% on the GPU, in %s of VRAM", cluster.FormatMemory(loaded.VRAM))
	case loaded.VRAM > 0:
		return failed(fmt.Sprintf("only %d%% of the model is on the GPU", 100*loaded.VRAM/loaded.Size),
			"Use a smaller model or context length, or close other programs that use VRAM")
	}

	// An unused GPU fails the check only if it has a fault or is NVIDIA's, because Ollama does not support many of other makers.
	isExpected := func(gpu cluster.Accelerator) bool { return gpu.Cause != "" || gpu.Maker == cluster.NVIDIA }
	if s.Machine().Accelerated() || slices.ContainsFunc(s.Machine().Accelerators, isExpected) {
		return failed("the model runs on the CPU, although the node has a GPU", "Check the GPU's driver, and restart Ollama")
	}
	return skipped("no usable GPU was found, so the model runs on the CPU")
}

// speed measures the speeds of prefill and generation, and records the figures by which the long prompt is sized.
func (r *run) speed(ctx context.Context, s *subject) api.Check {
	// A token has at least one byte, so this text fills at most half of the window.
	text := filler(min(speedBytes, s.window()/2))
	got, err := r.sendPrompt(ctx, s, s, text+question)
	if err != nil {
		return s.failedPrompt(err)
	}

	prefill, generation := got.speeds()
	if prefill <= 0 || got.PromptTokens <= s.baseTokens {
		return skipped("the engine does not report token counts")
	}
	s.prefill = prefill
	s.bytesPerToken = float64(len(text)) / float64(got.PromptTokens-s.baseTokens)

	c := passed("prefill %.0f tokens/s, generation %.1f tokens/s", prefill, generation)
	if generation == 0 {
		c = passed("prefill %.0f tokens/s; the response was too short to time", prefill)
	}
	c.Prefill = prefill
	c.Generation = generation
	return c
}

// longPrompt checks that the engine does not truncate a long prompt. It stays within the loaded context window.
func (r *run) longPrompt(ctx context.Context, s *subject) api.Check {
	const maxBytesPerToken = 8
	freeTokens := float64(s.window() - s.baseTokens)
	tokens := min(freeTokens*3/4, longTokens, longSeconds*s.prefill)
	size := int(tokens * min(s.bytesPerToken, maxBytesPerToken))

	got, err := r.sendPrompt(ctx, s, s, filler(size)+question)
	switch {
	case err != nil:
		return s.failedPrompt(err)
	case float64(got.PromptTokens) < tokens*3/4:
		return failed(fmt.Sprintf("the engine truncated about %.0f tokens to %d", tokens, got.PromptTokens),
			"Raise the engine's context length")
	}
	return passed("processed %d tokens in %v", got.PromptTokens, got.first.Round(time.Millisecond))
}

// window returns the model's context window in tokens.
func (s *subject) window() int {
	loaded, _ := s.LoadedModel(s.model)
	held, _ := s.Model(s.model)
	return cmp.Or(loaded.ContextLength, held.Context, cluster.UsualContext)
}

// kvCache checks that the node can save a KV cache to disk and restore it.
func (r *run) kvCache(ctx context.Context, s *subject) api.Check {
	const off = "the persistent KV cache is off"
	switch n := s.Node; {
	case n.CacheOff != nil:
		return skipped("%s: %s", off, cmp.Or(n.CacheOff.Why, n.HowToEnableCache()))
	case n.PromptCache == nil:
		return skipped(off)
	}

	tokens, why, err := r.TryCache(ctx, s.ID(), s.model)
	switch {
	case err != nil:
		return failed(err.Error(), "Check the node's free disk space, and what `ollamamax cache` reports about it")
	case why != "":
		return skipped("%s", why)
	}
	return passed("saved %d tokens to disk, and restored them", tokens)
}
