package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An Ollama truncates a prompt that is longer than its context, and says nothing. So a prompt goes only to nodes with room for it, and else to
// those with the largest context. A node whose context is not sure is no exception: the gateway finds it out. Room is also what a node can
// gain by loading the model again with a larger context, at the cost of that load.

// window is the context that a request would have on a node.
type window struct {
	tokens int  // at most; 0 means unknown
	stays  int  // without growing
	unsure bool // the gateway must find it out before it sends a long prompt
}

// windowOf returns the context that a request would have on the node of an offer.
func windowOf(o *offer, r *cluster.Claim, now time.Time) window {
	w := givenWindow(o, r)
	w.stays = w.tokens
	if !o.isSized() || !r.Grows {
		return w
	}
	p := o.stats
	_, most := o.replica().Window()
	loaded := 0
	if p.loaded != nil && w.stays > 0 {
		loaded = cluster.BoundedTokens(p.loaded.ContextLength)
	}
	if now.Before(p.stunted.until) { // a larger loaded window has spilled
		most, loaded = min(most, p.stunted.tokens), min(loaded, p.stunted.tokens)
	}
	w.stays = max(w.stays, loaded)
	if w.stays > 0 || most > cluster.UsualContext { // otherwise the unknown default may well be larger
		w.tokens = max(w.stays, most)
	}
	w.unsure = !p.found.confirmed
	return w
}

func (o *offer) replica() cluster.Replica { return cluster.Replica{Target: o.Target, Model: o.model} }

// isSized reports whether the offer's node chooses the model's context windows.
func (o *offer) isSized() bool { return o.model.MaxContext > 0 }

// reloadsFor reports whether the engine would load the model again for the request's options, although it has it.
func (o *offer) reloadsFor(r *cluster.Claim) bool {
	p, context := o.stats, o.stats.loadedContext()
	defaultContext, _ := p.defaultContext(o.model)
	if o.isSized() && r.LongestInput == 0 { // a larger context is shared
		return p.runnerKnown && p.runner != r.Runner || context > 0 && context < cmp.Or(r.NumCtx, defaultContext)
	}
	return o.Engine.Can().Stores && !p.sameRunner(context, defaultContext, r) // other engines get no such options
}

// growsFor reports whether the node would load the model again to give the prompt a larger context.
func (m *model) growsFor(o *offer, r *cluster.Claim) bool {
	context := o.stats.loadedContext()
	if !o.isSized() || !r.Grows || context == 0 || !cluster.WorthGrowing(context, o.window.tokens) {
		return false
	}
	return cluster.Outgrows(m.likelyTokens(r), r.MaxTokens, context)
}

// neededWindow returns the smallest window with which the offer's engine would serve the request; 0 means its default.
func (m *model) neededWindow(o *offer, r *cluster.Claim) int {
	if r.Grows && o.isSized() {
		return min(m.likelyTokens(r), o.window.tokens)
	}
	return min(r.NumCtx, o.window.tokens)
}

// loadedContext returns the context with which the model is loaded, or is being loaded; 0 if that is unknown.
func (p *modelStats) loadedContext() int {
	if p.loaded != nil {
		return p.loaded.ContextLength
	}
	return p.numCtx
}

// givenWindow returns the context that the engine gives a request by itself.
func givenWindow(o *offer, r *cluster.Claim) window {
	p, loaded := o.stats, 0
	if p.loaded != nil {
		loaded = cluster.BoundedTokens(p.loaded.ContextLength)
	}
	usual, _ := o.replica().Window()
	switch {
	case o.model.MLX():
		return window{tokens: usual}
	case !o.Engine.Can().Truncates || o.model.Spread != "": // no client chooses the context here
		p.found.confirmed = loaded > 0
		return window{tokens: cmp.Or(loaded, usual)}
	case r.NumCtx > 0:
		return window{tokens: min(r.NumCtx, cmp.Or(o.model.Trained(), r.NumCtx))}
	}
	known, looked := p.defaultContext(o.model)
	if known == 0 {
		return window{unsure: !looked || !p.found.confirmed}
	}
	if p.found.unloads && p.found.confirmed && p.found.digest == o.model.Digest {
		return window{tokens: known}
	}
	p.found.confirmed = p.found.confirmed || known == loaded
	return window{tokens: known, unsure: known != loaded || !o.warm}
}

// mostTokens returns a length that the prompt does not exceed.
func (m *model) mostTokens(r *cluster.Claim) int { return r.Tokens(1) + m.ownTokens }

// likelyTokens returns the probable length of the prompt.
func (m *model) likelyTokens(r *cluster.Claim) int {
	return max(r.Tokens(cmp.Or(m.longBytesPerToken, guessBytes)), m.ownTokens)
}

// fits reports whether the prompt and the response fit into a context. If the engine would truncate the prompt, that must be sure. If it would
// refuse the prompt, it must be likely. Clients often set the response's limit far too high, so at most half
// of the context counts for it.
func (m *model) fits(o *offer, r *cluster.Claim, context int) bool {
	if r.Grows && r.Waits() && o.isSized() { // a node with more memory would leave the response no more room
		return !cluster.Outgrows(m.likelyTokens(r), max(r.MaxTokens, 1), context)
	}
	tokens := m.mostTokens(r)
	if r.Refusable || o.model.MLX() || o.Engine != nil && !o.Engine.Can().Truncates {
		tokens = m.likelyTokens(r)
	}
	return tokens+min(r.MaxTokens, context/2) <= context
}

// mayFit is fits for an offer. A context that the gateway is yet to find out gets the chance, unless the model was seen with too small a
// one. Otherwise the first node whose context is known would get all long prompts.
func (m *model) mayFit(o *offer, r *cluster.Claim) bool {
	context := cmp.Or(o.window.tokens, o.stats.defaultCtx)
	willTell := o.window.unsure || o.Engine.Can().TellsContext && o.stats.loaded == nil
	return context == 0 && willTell || m.fits(o, r, cmp.Or(context, cluster.UsualContext))
}

// roomiest returns the offers with room for the request. Without any, it returns those that may have more than is known, and else those with
// the largest context. It returns none if the request should wait for a sleeping node, and leaves only such nodes in round.sleepers.
func (s *Scheduler) roomiest(round *round, offers []offer, r *cluster.Claim) []offer {
	if !r.Infers || r.Loads || len(offers) == 0 {
		return offers
	}
	m, largest := s.model(r.Key()), 0
	if fitting := keepOffers(offers, func(o *offer) bool { return m.mayFit(o, r) }); fitting != nil {
		return fitting
	}
	for i := range offers {
		largest = max(largest, offers[i].window.tokens)
	}
	tooLong := m.likelyTokens(r) > largest
	mayHaveMore := func(o *offer) bool {
		return o.window.tokens == 0 || tooLong && o.window.unsure && !o.stats.found.confirmed
	}
	if doubted := keepOffers(offers, mayHaveMore); doubted != nil {
		return doubted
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
		m.ownTokens = 0
	}
	m.digest = cmp.Or(digest, m.digest)
}

// learnLength learns from a response how many tokens the model makes of a prompt.
func (m *model) learnLength(r *cluster.Claim, o cluster.Outcome) {
	if o.PromptTokens <= 0 || r.PromptBytes <= 0 || o.MayBeTruncated {
		return
	}
	updateMean(&m.bytesPerToken, min(max(1, float64(r.PromptBytes)/float64(o.PromptTokens)), 16), 0.2)
	if r.PromptBytes >= 4*leastContext && r.Images == 0 { // in a short prompt, the template's tokens would count too much
		updateMean(&m.longBytesPerToken, min(max(1, float64(r.PromptBytes)/float64(o.PromptTokens)), 16), 0.5)
	}
	if r.Images > 0 || r.PromptBytes >= 4*leastContext { // a template may make more tokens than bytes of a long prompt's own text
		return
	}
	if own := min(o.PromptTokens-r.PromptBytes, maxTokens); own > m.ownTokens || r.PromptBytes < leastContext {
		m.ownTokens = max(own, 0)
	}
}
