package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// What a request finds out about a context window is newer than the node's last heartbeat. Its lease reports that back.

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

// defaultContext returns the context of a request without NumCtx, 0 if unknown. looked says that this gateway has asked the engine.
func (p *modelStats) defaultContext(m cluster.Model) (tokens int, looked bool) {
	if f := p.found; f.looked && f.digest == m.Digest && f.told == m.Context {
		return cmp.Or(f.tokens, cluster.BoundedTokens(m.Context)), true
	}
	return cluster.BoundedTokens(m.Context), false
}

// leaseContext returns what the holder of a lease needs to keep the prompt whole.
func (s *Scheduler) leaseContext(o *offer, r *cluster.Claim) cluster.LeaseContext {
	m := s.model(r.Key())
	m.followVersion(o.model.Digest)
	c := cluster.LeaseContext{Tokens: o.window.tokens, MostTokens: m.mostTokens(r), LikelyTokens: m.likelyTokens(r)}
	c.MostTokens = max(c.MostTokens, r.Tokens(1)+cluster.BoundedTokens(o.model.OwnText))
	c.Unsure = o.window.unsure && c.MostTokens > leastContext && !r.Loads
	id, p := o.ID(), o.stats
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
		longer.Exceeds = max(r.Exceeds, tokens) // as its next claim will have it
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
			for _, p := range state.models {
				p.found.confirmed = false
			}
		}
		state.boot = n.Boot
	}
}
