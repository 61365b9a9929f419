package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An Ollama cuts a prompt that is longer than its context, and says nothing. So a prompt goes only to nodes with room for it, and else to
// those with the largest context. A node whose context is not sure is no exception: the gateway finds it out. Room is also what a node can
// gain by loading the model again with a larger context, at the cost of that load.

const (
	// leastContext is assumed to fit into any engine, in tokens.
	leastContext = 512
	// stuntedFor is how long a context is not expected to grow after its node has refused a prompt for which it should have.
	stuntedFor = time.Minute
)

// foundContext is what this gateway has seen of the default context of one model on one node.
type foundContext struct {
	looked bool   // the gateway has asked the engine
	tokens int    // what the engine said; 0 if it does not tell
	digest string // of the model then
	told   int    // Model.Context then; if that changes, the node knows better
	// confirmed says that the engine has shown the known context since its last start. Otherwise its owner may have changed it.
	confirmed bool
	// unloads says that the engine keeps no model loaded (OLLAMA_KEEP_ALIVE=0). To ask it again would cost each prompt a second load.
	unloads bool
}

// stunted is a context that its node could not let grow.
type stunted struct {
	tokens int
	until  time.Time
}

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
	p, most := o.pair, cluster.BoundedTokens(o.model.MaxContext)
	if p.loaded != nil && w.stays > 0 {
		w.stays = max(w.stays, cluster.BoundedTokens(p.loaded.ContextLength))
	}
	if now.Before(p.stunted.until) {
		most = min(most, p.stunted.tokens)
	}
	if w.stays > 0 || most > cluster.UsualContext { // otherwise the unknown default may well be larger
		w.tokens = max(w.stays, most)
	}
	w.unsure = !p.found.confirmed
	return w
}

// isSized reports whether the offer's node chooses the model's context windows.
func (o *offer) isSized() bool { return o.model.MaxContext > 0 }

// reloadsFor reports whether the engine would load the model again for the request's options, although it has it.
func (o *offer) reloadsFor(r *cluster.Claim) bool {
	p, context := o.pair, o.pair.loadedContext()
	defaultContext, _ := p.defaultContext(o.model)
	if o.isSized() && r.LongestInput == 0 { // a larger context is shared
		return p.runnerKnown && p.runner != r.Runner || context > 0 && context < cmp.Or(r.NumCtx, defaultContext)
	}
	return o.Engine.Can().Stores && !p.sameRunner(context, defaultContext, r) // other engines get no such options
}

// growsFor reports whether the node would load the model again to give the prompt a larger context.
func (m *model) growsFor(o *offer, r *cluster.Claim) bool {
	context := o.pair.loadedContext()
	if !o.isSized() || !r.Grows || context == 0 || !cluster.WorthGrowing(context, o.window.tokens) {
		return false
	}
	prompt := m.likelyTokens(r)
	return prompt < o.window.tokens && cluster.Outgrows(prompt, r.MaxTokens, context)
}

// loadedContext returns the context with which the model is loaded, or is being loaded; 0 if that is unknown.
func (p *pair) loadedContext() int {
	if p.loaded != nil {
		return p.loaded.ContextLength
	}
	return p.numCtx
}

// givenWindow returns the context that the engine gives a request by itself.
func givenWindow(o *offer, r *cluster.Claim) window {
	p, loaded := o.pair, 0
	if p.loaded != nil {
		loaded = cluster.BoundedTokens(p.loaded.ContextLength)
	}
	switch {
	case !o.Engine.Can().Cuts || o.model.Spread != "": // no client chooses the context here
		p.found.confirmed = loaded > 0
		return window{tokens: cmp.Or(loaded, cluster.BoundedTokens(o.model.Context))}
	case r.NumCtx > 0 && o.model.Footprint != nil && o.model.Footprint.Context > 0:
		return window{tokens: min(r.NumCtx, o.model.Footprint.Context)}
	case r.NumCtx > 0:
		return window{tokens: r.NumCtx}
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

// defaultContext returns the context of a request without NumCtx, 0 if unknown. looked says that this gateway has asked the engine.
func (p *pair) defaultContext(m cluster.Model) (tokens int, looked bool) {
	if f := p.found; f.looked && f.digest == m.Digest && f.told == m.Context {
		return cmp.Or(f.tokens, cluster.BoundedTokens(m.Context)), true
	}
	return cluster.BoundedTokens(m.Context), false
}

// mostTokens returns a length that the prompt does not exceed.
func (m *model) mostTokens(r *cluster.Claim) int { return r.Tokens(1) + m.ownTokens }

// likelyTokens returns the probable length of the prompt.
func (m *model) likelyTokens(r *cluster.Claim) int {
	return max(r.Tokens(cmp.Or(m.longBytesPerToken, guessBytes)), m.ownTokens)
}

// fits reports whether the prompt and the answer fit into a context. If the engine would cut the prompt, that must be sure. If it would
// refuse the prompt, it must be likely. Clients often set the answer's limit far too high, so at most half
// of the context counts for it.
func (m *model) fits(o *offer, r *cluster.Claim, context int) bool {
	tokens := m.mostTokens(r)
	if r.Refusable || r.Grows && r.Waits() && o.isSized() || o.Engine != nil && !o.Engine.Can().Cuts {
		tokens = m.likelyTokens(r)
	}
	return tokens+min(r.MaxTokens, context/2) <= context
}

// mayFit is fits for an offer. A context that the gateway is yet to find out gets the chance, unless the model was seen with too small a
// one. Otherwise the first node whose context is known would get all long prompts.
func (m *model) mayFit(o *offer, r *cluster.Claim) bool {
	context := cmp.Or(o.window.tokens, o.pair.defaultCtx)
	willTell := o.window.unsure || o.Engine.Can().TellsContext && o.pair.loaded == nil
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
		return o.window.tokens == 0 || tooLong && o.window.unsure && !o.pair.found.confirmed
	}
	if doubted := keepOffers(offers, mayHaveMore); doubted != nil {
		return doubted
	}
	noHelp := func(sleeper cluster.Replica) bool {
		return !sleeper.Node.Wakeable() || sleeper.Model.Context <= largest
	}
	if tooLong && r.NumCtx == 0 && r.Waits() {
		if round.sleepers = slices.DeleteFunc(round.sleepers, noHelp); len(round.sleepers) > 0 {
			return offers[:0]
		}
	}
	if !tooLong {
		return keepOffers(offers, func(o *offer) bool { return o.window.tokens == largest })
	}
	most := slices.MaxFunc(offers, func(a, b offer) int { return cmp.Compare(a.truncatesAt(r), b.truncatesAt(r)) })
	return keepOffers(offers, func(o *offer) bool { return o.truncatesAt(r) == most.truncatesAt(r) })
}

// truncatesAt returns the context to which a prompt that seems too long would be cut. No context grows for one that surely is.
func (o *offer) truncatesAt(r *cluster.Claim) int {
	if r.Exceeds >= o.window.tokens {
		return o.window.stays
	}
	return o.window.tokens
}

// keepOffers returns the wanted offers in the memory of all. If none is wanted, it returns nil and changes nothing.
func keepOffers(offers []offer, wanted func(*offer) bool) []offer {
	kept := 0
	for i := range offers {
		if wanted(&offers[i]) {
			offers[kept] = offers[i]
			kept++
		}
	}
	if kept == 0 {
		return nil
	}
	return offers[:kept]
}

// leaseContext returns what the holder of a lease needs to keep the prompt whole.
func (s *Scheduler) leaseContext(o *offer, r *cluster.Claim) cluster.LeaseContext {
	m := s.model(r.Key())
	c := cluster.LeaseContext{Tokens: o.window.tokens, MostTokens: m.mostTokens(r), LikelyTokens: m.likelyTokens(r)}
	c.Unsure = o.window.unsure && c.MostTokens > leastContext && !r.Loads
	id, p := o.ID(), o.pair
	surelyFits := !c.Unsure && (c.Tokens == 0 || c.MostTokens < c.Tokens)
	if o.isSized() && r.LongestInput == 0 { // the node may be unable to let the context grow just now
		surelyFits = c.MostTokens <= leastContext
	}
	if surelyFits {
		return c
	}
	held := o.model
	c.Found = func(tokens int, kept bool, tried []cluster.EngineID) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		before, _ := p.defaultContext(held)
		news := before != tokens || !p.found.confirmed // without news, the scheduler has chosen this node knowingly
		p.found = foundContext{looked: true, tokens: cluster.BoundedTokens(tokens), digest: held.Digest, told: held.Context, confirmed: true, unloads: !kept}
		return !news || s.isOffered(id, r, tried)
	}
	c.Exceeded = func(tokens int, tried []cluster.EngineID) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if tokens < c.Tokens && held.MaxContext > 0 && r.Grows {
			p.stunted = stunted{tokens, time.Now().Add(stuntedFor)}
		}
		longer := *r
		longer.Exceeds = tokens
		return s.isOffered(id, &longer, tried)
	}
	return c
}

// isOffered reports whether a node that has a request is still among those from which the scheduler would choose.
func (s *Scheduler) isOffered(id cluster.EngineID, r *cluster.Claim, tried []cluster.EngineID) bool {
	others := slices.DeleteFunc(slices.Clone(tried), func(other cluster.EngineID) bool { return other == id })
	_, offers, _ := s.evaluate(r, others, time.Now())
	return slices.ContainsFunc(offers, func(o offer) bool { return o.ID() == id })
}

// doubtContexts withdraws the confirmation of contexts on nodes and engines that start again.
func (s *Scheduler) doubtContexts() {
	v := s.deps.View()
	for id, state := range s.engines {
		t, ok := v.Target(id)
		if !ok {
			continue
		}
		n, down := t.Node, t.Engine.Condition == cluster.EngineDown || t.Engine.Condition == cluster.EngineStarting
		if down || state.boot != n.Boot && state.boot != 0 {
			for _, p := range state.pairs {
				p.found.confirmed = false
			}
		}
		state.boot = n.Boot
	}
}

// learnLength learns from an answer how many tokens the model makes of a prompt.
func (m *model) learnLength(r *cluster.Claim, o cluster.Outcome) {
	if o.PromptTokens <= 0 || r.PromptBytes <= 0 || o.MayBeCut {
		return
	}
	updateMean(&m.bytesPerToken, min(max(1, float64(r.PromptBytes)/float64(o.PromptTokens)), 16), 0.2)
	if r.PromptBytes >= 4*leastContext && r.Images == 0 { // in a short prompt, the template's tokens would count too much
		updateMean(&m.longBytesPerToken, min(max(1, float64(r.PromptBytes)/float64(o.PromptTokens)), 16), 0.5)
	}
	if own := min(o.PromptTokens-r.PromptBytes, maxTokens); r.Images == 0 && (own > m.ownTokens || r.PromptBytes < leastContext) {
		m.ownTokens = max(own, 0)
	}
}
