package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Ollama silently truncates a prompt that is longer than its context window. So a prompt goes only to nodes whose window is large
// enough, or else to those with the largest one. If a node's window is uncertain, the gateway finds it out before it sends the
// prompt. A larger window that a node can get by reloading the model counts too, at the cost of that load.

// window is the context window that a request would get on a node.
type window struct {
	tokens        int  // the largest size, which may need a reload; 0 means unknown
	withoutGrowth int  // the size if the window does not grow
	unsure        bool // the gateway must find out the size before it sends a long prompt
}

// windowOf returns the context window that a request would get on the node of an offer.
func windowOf(o *offer, r *cluster.Claim, now time.Time) window {
	w := givenWindow(o, r)
	w.withoutGrowth = w.tokens
	if !o.nodeChoosesWindow() || !r.Grows {
		return w
	}

	stats := o.stats
	_, most := o.replica().Window()
	loaded := 0
	if stats.loaded != nil && w.withoutGrowth > 0 {
		loaded = cluster.BoundedTokens(stats.loaded.ContextLength)
	}
	if now.Before(stats.growthLimit.until) {
		// The node has recently failed to grow the window. If a larger one is loaded, it has spilled to the CPU.
		most = min(most, stats.growthLimit.tokens)
		loaded = min(loaded, stats.growthLimit.tokens)
	}

	w.withoutGrowth = max(w.withoutGrowth, loaded)

	// An unknown default window may well exceed a small maximum, so the size stays unknown in that case.
	if w.withoutGrowth > 0 || most > cluster.UsualContext {
		w.tokens = max(w.withoutGrowth, most)
	}
	w.unsure = !stats.found.confirmed
	return w
}

func (o *offer) replica() cluster.Replica { return cluster.Replica{Target: o.Target, Model: o.model} }

// nodeChoosesWindow reports whether the offer's node chooses the model's context windows.
func (o *offer) nodeChoosesWindow() bool { return o.model.MaxContext > 0 }

// reloadsFor reports whether the request's options would make the engine reload the model, although it is loaded.
func (o *offer) reloadsFor(r *cluster.Claim) bool {
	stats := o.stats
	context := stats.loadedContext()
	defaultContext, _ := stats.defaultContext(o.model)

	// A node that chooses the windows lets a prompt use a larger one than it asks for, except for an embedding, and for a prompt that
	// exceeds its own num_ctx.
	isEmbedding := r.LongestInput != 0
	if o.nodeChoosesWindow() && !isEmbedding {
		needsOtherRunner := stats.runnerKnown && stats.runner != r.Runner
		asked := cmp.Or(r.NumCtx, defaultContext)
		windowTooSmall := context > 0 && context < min(asked, cmp.Or(o.model.Trained(), asked))
		needsNamedWindow := r.NumCtx > 0 && context > r.NumCtx && r.Tokens(guessBytes) >= r.NumCtx
		return needsOtherRunner || windowTooSmall || needsNamedWindow
	}

	// Only an Ollama gets options that can cause a reload.
	isOllama := o.Engine.Can().Stores
	return isOllama && !stats.sameRunner(context, defaultContext, r)
}

// growsFor reports whether the node would load the model again to give the prompt a larger context.
func (m *model) growsFor(o *offer, r *cluster.Claim) bool {
	context := o.stats.loadedContext()
	mayGrow := o.nodeChoosesWindow() && r.Grows && context != 0
	if !mayGrow || !cluster.WorthGrowing(context, o.window.tokens) {
		return false
	}
	return cluster.Outgrows(m.likelyTokens(r), r.MaxTokens, context)
}

// neededWindow returns the smallest window with which the offer's engine would serve the request; 0 means its default.
func (m *model) neededWindow(o *offer, r *cluster.Claim) int {
	if r.Grows && o.nodeChoosesWindow() {
		return min(m.likelyTokens(r), o.window.tokens)
	}
	return min(r.NumCtx, o.window.tokens)
}

// loadedContext returns the context with which the model is loaded, or is being loaded; 0 if that is unknown.
func (stats *modelStats) loadedContext() int {
	if stats.loaded != nil {
		return stats.loaded.ContextLength
	}
	return stats.numCtx
}

// givenWindow returns the context window that the engine gives a request if its node does not enlarge it.
// If the loaded model shows that window, givenWindow also marks it as confirmed.
func givenWindow(o *offer, r *cluster.Claim) window {
	stats := o.stats
	loaded := 0
	if stats.loaded != nil {
		loaded = cluster.BoundedTokens(stats.loaded.ContextLength)
	}

	usual, _ := o.replica().Window()
	switch {
	case o.model.MLX():
		return window{tokens: usual}
	case !o.Engine.Can().Truncates || o.model.Spread != "":
		// No client can choose the window of such an engine, or of a split model.
		stats.found.confirmed = loaded > 0
		return window{tokens: cmp.Or(loaded, usual)}
	case r.NumCtx > 0:
		return window{tokens: min(r.NumCtx, cmp.Or(o.model.Trained(), r.NumCtx))}
	}

	// The request gets the engine's default window.
	known, asked := stats.defaultContext(o.model)
	if known == 0 {
		return window{unsure: !asked || !stats.found.confirmed}
	}

	// An engine that unloads each model at once is not asked again, because that would cost each prompt a second load.
	foundIsCurrent := stats.found.confirmed && stats.found.digest == o.model.Digest
	if stats.found.unloads && foundIsCurrent {
		return window{tokens: known}
	}
	if known == loaded {
		stats.found.confirmed = true
	}
	return window{tokens: known, unsure: known != loaded || !o.warm}
}

// mostTokens returns an upper bound of the prompt's length.
func (m *model) mostTokens(r *cluster.Claim) int { return r.Tokens(1) + m.addedTokens }

// likelyTokens returns the probable length of the prompt.
func (m *model) likelyTokens(r *cluster.Claim) int {
	return max(r.Tokens(cmp.Or(m.longBytesPerToken, guessBytes)), m.addedTokens)
}

// fits reports whether the prompt and the response fit into a context window. If the engine would truncate the prompt, it must
// fit for certain. If the engine would refuse it, a likely fit is enough. Clients often set the response's limit far too high, so
// that limit counts as at most half of the window.
func (m *model) fits(o *offer, r *cluster.Claim, context int) bool {
	// A growing window is judged by the rule that grows it, because a node with more memory would leave the response no more room.
	if r.Grows && r.Waits() && o.nodeChoosesWindow() {
		return !cluster.Outgrows(m.likelyTokens(r), max(r.MaxTokens, 1), context)
	}

	tokens := m.mostTokens(r)
	if o.neverTruncates(r) {
		tokens = m.likelyTokens(r)
	}
	return tokens+min(r.MaxTokens, context/2) <= context
}

// neverTruncates reports whether the engine would refuse the prompt if it is too long, instead of truncating it.
func (o *offer) neverTruncates(r *cluster.Claim) bool {
	if r.Refusable || o.model.MLX() {
		return true
	}
	return o.Engine != nil && !o.Engine.Can().Truncates
}

// mayFit reports whether the request may fit into the offer's context window. A window that the gateway has yet to find out gets
// the benefit of the doubt, unless the model was seen with too small a one. Otherwise the first node whose window is known would
// get all long prompts.
func (m *model) mayFit(o *offer, r *cluster.Claim) bool {
	context := cmp.Or(o.window.tokens, o.stats.defaultCtx)
	willBeFoundOut := o.window.unsure || (o.Engine.Can().TellsContext && o.stats.loaded == nil)
	if context == 0 && willBeFoundOut {
		return true
	}
	return m.fits(o, r, cmp.Or(context, cluster.UsualContext))
}

// fitsOnlyOnCPU reports whether some offers may fit the request, but all of them would run it without a GPU.
func (m *model) fitsOnlyOnCPU(offers []offer, r *cluster.Claim) (fits bool) {
	for i := range offers {
		if o := &offers[i]; m.mayFit(o, r) {
			if o.cpuShare() < 1 {
				return false
			}
			fits = true
		}
	}
	return fits
}

// mayExceedEstimate reports whether only estimates say that the prompt is too long for the offer's GPU: that of its length, and that of
// the memory. The node can try a larger window, and refuses the prompt if that does not fit.
func (o *offer) mayExceedEstimate(r *cluster.Claim) bool {
	isUntried := r.Grows && r.Waits() && r.TooSmallWindow == 0
	return isUntried && o.model.MaxContextCause == cluster.CauseLacksMemory && o.cpuShare() < 1
}

// narrowByWindow narrows the offers down by their context windows. It returns the first of these that applies:
//
//  1. the offers whose window may fit the request, and if those have no GPU, also the GPUs that can try it;
//  2. the offers whose window may be larger than is known;
//  3. no offer, if the request should wait for a sleeping node with a larger window (only those stay in round.sleepers);
//  4. the offers with the largest window.
func (s *Scheduler) narrowByWindow(round *round, offers []offer, r *cluster.Claim) []offer {
	if !r.Infers || r.Loads || len(offers) == 0 {
		return offers
	}

	m := s.model(r.Key())
	fitsOnlyOnCPU := m.fitsOnlyOnCPU(offers, r)
	fitting := keepOffers(offers, func(o *offer) bool { return m.mayFit(o, r) || (fitsOnlyOnCPU && o.mayExceedEstimate(r)) })
	if fitting != nil {
		return fitting
	}

	largest := 0
	for i := range offers {
		largest = max(largest, offers[i].window.tokens)
	}
	tooLong := m.likelyTokens(r) > largest
	mayBeLarger := func(o *offer) bool {
		unconfirmed := o.window.unsure && !o.stats.found.confirmed
		return o.window.tokens == 0 || (tooLong && unconfirmed)
	}
	uncertain := keepOffers(offers, mayBeLarger)
	if uncertain != nil {
		return uncertain
	}

	noHelp := func(sleeper cluster.Replica) bool {
		tokens, grown := sleeper.Window()
		if r.Grows {
			tokens = grown
		}
		return tokens <= m.likelyTokens(r) && !cluster.WorthGrowing(largest, tokens)
	}
	if tooLong && r.NumCtx == 0 && r.Waits() {
		round.sleepers = slices.DeleteFunc(round.sleepers, noHelp)
		if len(round.sleepers) > 0 {
			return offers[:0]
		}
	}

	return keepOffers(offers, func(o *offer) bool { return o.window.tokens == largest })
}

// followVersion forgets what an earlier version of the model has added to each prompt. Its system prompt may have been longer.
func (m *model) followVersion(digest string) {
	if m.digest != "" && digest != "" && digest != m.digest {
		m.addedTokens = 0
	}
	m.digest = cmp.Or(digest, m.digest)
}

// learnLength learns from a response how many bytes of a prompt make a token, and how many tokens the model adds to each prompt.
func (m *model) learnLength(r *cluster.Claim, outcome cluster.Outcome) {
	const (
		maxBytesPerToken = 16
		longFromBytes    = 4 * leastContext
		longSmoothing    = 0.5
	)
	if outcome.PromptTokens <= 0 || r.PromptBytes <= 0 || outcome.MayBeTruncated {
		return
	}

	bytesPerToken := min(max(1, float64(r.PromptBytes)/float64(outcome.PromptTokens)), maxBytesPerToken)
	updateMean(&m.bytesPerToken, bytesPerToken, smoothing)

	// Long prompts have a mean of their own, because the template's tokens count too much in a short one.
	isLong := r.PromptBytes >= longFromBytes
	if isLong && r.Images == 0 {
		updateMean(&m.longBytesPerToken, bytesPerToken, longSmoothing)
	}

	// Only a short text shows what the model adds. A template may turn a long prompt's own text into more tokens than it has bytes.
	if r.Images > 0 || isLong {
		return
	}

	// A byte makes at most one token, so the model has added the rest. Only a very short prompt may lower the estimate.
	added := min(outcome.PromptTokens-r.PromptBytes, maxTokens)
	isVeryShort := r.PromptBytes < leastContext
	if added > m.addedTokens || isVeryShort {
		m.addedTokens = max(added, 0)
	}
}
