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

// windowOf returns the context window that a request would get on the node of a bid.
func windowOf(b *bid, r *cluster.Claim, now time.Time) window {
	w := givenWindow(b, r)
	w.withoutGrowth = w.tokens
	if !b.nodeChoosesWindow() || !r.Grows {
		return w
	}

	stats := b.stats
	_, most := b.replica().Window()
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

func (b *bid) replica() cluster.Replica { return cluster.Replica{Target: b.Target, Model: b.model} }

// nodeChoosesWindow reports whether the bid's node chooses the model's context windows.
func (b *bid) nodeChoosesWindow() bool { return b.model.MaxContext > 0 }

// reloadsFor reports whether the request's options would make the engine reload the model, although it is loaded.
func (b *bid) reloadsFor(r *cluster.Claim) bool {
	stats := b.stats
	context := stats.loadedContext()
	defaultContext, _ := stats.defaultContext(b.model)

	// A node that chooses the windows lets a prompt use a larger one than it asks for, except for an embedding, and for a prompt that
	// exceeds its own num_ctx.
	isEmbedding := r.LongestInput != 0
	if b.nodeChoosesWindow() && !isEmbedding {
		needsOtherRunner := stats.runnerKnown && stats.runner != r.Runner
		asked := cmp.Or(r.NumCtx, defaultContext)
		windowTooSmall := context > 0 && context < min(asked, cmp.Or(b.model.Trained(), asked))
		needsNamedWindow := r.NumCtx > 0 && context > r.NumCtx && r.Tokens(guessBytes) >= r.NumCtx
		return needsOtherRunner || windowTooSmall || needsNamedWindow
	}

	// Only an Ollama gets options that can cause a reload.
	isOllama := b.Engine.Can().Stores
	return isOllama && !stats.sameRunner(context, defaultContext, r)
}

// growsFor reports whether the node would load the model again to give the prompt a larger context.
func (m *model) growsFor(b *bid, r *cluster.Claim) bool {
	context := b.stats.loadedContext()
	mayGrow := b.nodeChoosesWindow() && r.Grows && context != 0
	if !mayGrow || !cluster.WorthGrowing(context, b.window.tokens) {
		return false
	}
	return cluster.Outgrows(m.likelyTokens(r), r.MaxTokens, context)
}

// neededWindow returns the smallest window with which the bid's engine would serve the request; 0 means its default.
func (m *model) neededWindow(b *bid, r *cluster.Claim) int {
	if r.Grows && b.nodeChoosesWindow() {
		return min(m.likelyTokens(r), b.window.tokens)
	}
	return min(r.NumCtx, b.window.tokens)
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
func givenWindow(b *bid, r *cluster.Claim) window {
	stats := b.stats
	loaded := 0
	if stats.loaded != nil {
		loaded = cluster.BoundedTokens(stats.loaded.ContextLength)
	}

	usual, _ := b.replica().Window()
	switch {
	case b.model.MLX():
		return window{tokens: usual}
	case !b.Engine.Can().Truncates || b.model.Spread != "":
		// No client can choose the window of such an engine, or of a split model.
		stats.found.confirmed = loaded > 0
		return window{tokens: cmp.Or(loaded, usual)}
	case r.NumCtx > 0:
		return window{tokens: min(r.NumCtx, cmp.Or(b.model.Trained(), r.NumCtx))}
	}

	// The request gets the engine's default window.
	known, asked := stats.defaultContext(b.model)
	if known == 0 {
		return window{unsure: !asked || !stats.found.confirmed}
	}

	// An engine that unloads each model at once is not asked again, because that would cost each prompt a second load.
	foundIsCurrent := stats.found.confirmed && stats.found.digest == b.model.Digest
	if stats.found.unloads && foundIsCurrent {
		return window{tokens: known}
	}
	if known == loaded {
		stats.found.confirmed = true
	}
	return window{tokens: known, unsure: known != loaded || !b.warm}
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
func (m *model) fits(b *bid, r *cluster.Claim, context int) bool {
	// A growing window is judged by the rule that grows it, because a node with more memory would leave the response no more room.
	if r.Grows && r.Waits() && b.nodeChoosesWindow() {
		return !cluster.Outgrows(m.likelyTokens(r), max(r.MaxTokens, 1), context)
	}

	tokens := m.mostTokens(r)
	if b.neverTruncates(r) {
		tokens = m.likelyTokens(r)
	}
	return tokens+min(r.MaxTokens, context/2) <= context
}

// neverTruncates reports whether the engine would refuse the prompt if it is too long, instead of truncating it.
func (b *bid) neverTruncates(r *cluster.Claim) bool {
	if r.Refusable || b.model.MLX() {
		return true
	}
	return b.Engine != nil && !b.Engine.Can().Truncates
}

// mayFit reports whether the request may fit into the bid's context window. A window that the gateway has yet to find out gets
// the benefit of the doubt, unless the model was seen with too small a one. Otherwise the first node whose window is known would
// get all long prompts.
func (m *model) mayFit(b *bid, r *cluster.Claim) bool {
	context := cmp.Or(b.window.tokens, b.stats.defaultCtx)
	willBeFoundOut := b.window.unsure || (b.Engine.Can().TellsContext && b.stats.loaded == nil)
	if context == 0 && willBeFoundOut {
		return true
	}
	return m.fits(b, r, cmp.Or(context, cluster.UsualContext))
}

// fitsOnlyOnCPU reports whether some bids may fit the request, but all of them would run it without a GPU.
func (m *model) fitsOnlyOnCPU(bids []bid, r *cluster.Claim) (fits bool) {
	for i := range bids {
		if b := &bids[i]; m.mayFit(b, r) {
			if b.cpuShare() < 1 {
				return false
			}
			fits = true
		}
	}
	return fits
}

// mayExceedEstimate reports whether only estimates say that the prompt is too long for the bid's GPU: that of its length, and that of
// the memory. The node can try a larger window, and refuses the prompt if that does not fit.
func (b *bid) mayExceedEstimate(r *cluster.Claim) bool {
	isUntried := r.Grows && r.Waits() && r.TooSmallWindow == 0
	return isUntried && b.model.MaxContextCause == cluster.CauseLacksMemory && b.cpuShare() < 1
}

// narrowByWindow narrows the bids down by their context windows. It returns the first of these that applies:
//
//  1. the bids whose window may fit the request, and if those have no GPU, also the GPUs that can try it;
//  2. the bids whose window may be larger than is known;
//  3. no bid, if the request should wait for a sleeping node with a larger window (only those stay in round.sleepers);
//  4. the bids with the largest window.
func (s *Scheduler) narrowByWindow(round *round, bids []bid, r *cluster.Claim) []bid {
	if !r.Infers || r.Loads || len(bids) == 0 {
		return bids
	}

	m := s.model(r.Key())
	fitsOnlyOnCPU := m.fitsOnlyOnCPU(bids, r)
	fitting := keepBids(bids, func(b *bid) bool { return m.mayFit(b, r) || (fitsOnlyOnCPU && b.mayExceedEstimate(r)) })
	if fitting != nil {
		return fitting
	}

	largest := 0
	for i := range bids {
		largest = max(largest, bids[i].window.tokens)
	}
	tooLong := m.likelyTokens(r) > largest
	mayBeLarger := func(b *bid) bool {
		unconfirmed := b.window.unsure && !b.stats.found.confirmed
		return b.window.tokens == 0 || (tooLong && unconfirmed)
	}
	uncertain := keepBids(bids, mayBeLarger)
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
			return bids[:0]
		}
	}

	return keepBids(bids, func(b *bid) bool { return b.window.tokens == largest })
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
