package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// What a request finds out about a context window is newer than the node's last heartbeat. The callbacks in its lease report
// that to the scheduler.

const (
	// leastContext is the number of tokens that is assumed to fit into any context window.
	leastContext = 512
	// stuntedFor is how long a window is not expected to grow after its node has refused a prompt instead of growing it.
	stuntedFor = time.Minute
)

// foundContext is what this gateway has seen of the default context of one model on one node.
type foundContext struct {
	looked bool   // the gateway has asked the engine
	tokens int    // what the engine said; 0 if it does not report it
	digest string // the model's digest at that time
	told   int    // Model.Context at that time; if that changes, the node's report is newer
	// confirmed says that the engine has shown the known context since its last start. Otherwise its owner may have changed it.
	confirmed bool
	// unloads says that the engine keeps no model loaded (OLLAMA_KEEP_ALIVE=0). Asking it again would cost each prompt a second load.
	unloads bool
}

// stunted is a size beyond which a node has recently failed to grow a context window.
type stunted struct {
	tokens int
	until  time.Time
}

// defaultContext returns the context of a request without NumCtx, 0 if unknown. looked says that this gateway has asked the engine.
func (p *modelStats) defaultContext(m cluster.Model) (tokens int, looked bool) {
	f := p.found
	isCurrent := f.digest == m.Digest && f.told == m.Context
	if f.looked && isCurrent {
		return cmp.Or(f.tokens, cluster.BoundedTokens(m.Context)), true
	}
	return cluster.BoundedTokens(m.Context), false
}

// leaseContext returns what the holder of a lease needs to keep the prompt from being truncated.
func (s *Scheduler) leaseContext(o *offer, r *cluster.Claim) cluster.LeaseContext {
	m := s.model(r.Key())
	m.followVersion(o.model.Digest)
	c := cluster.LeaseContext{Tokens: o.window.tokens, MostTokens: m.mostTokens(r), LikelyTokens: m.likelyTokens(r)}
	c.MostTokens = max(c.MostTokens, r.Tokens(1)+cluster.BoundedTokens(o.model.OwnText))
	c.Unsure = o.window.unsure && c.MostTokens > leastContext && !r.Loads
	id := o.ID()
	p := o.stats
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
		isNews := before != tokens || !p.found.confirmed
		p.found = foundContext{
			looked:    true,
			tokens:    cluster.BoundedTokens(tokens),
			digest:    held.Digest,
			told:      held.Context,
			confirmed: true,
			unloads:   !kept,
		}
		if !isNews { // the scheduler knew this window when it chose the node
			return true
		}
		return s.isOffered(id, r, tried)
	}
	c.Exceeded = func(tokens int, tried []cluster.EngineID) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		shouldHaveGrown := tokens < c.Tokens && held.MaxContext > 0 && r.Grows
		if shouldHaveGrown {
			p.stunted = stunted{tokens, time.Now().Add(stuntedFor)}
		}
		longer := *r
		longer.Exceeds = max(r.Exceeds, tokens) // as its next claim will have it
		return s.isOffered(id, &longer, tried)
	}
	return c
}

// isOffered reports whether the engine that has a request is still among those from which the scheduler would choose.
func (s *Scheduler) isOffered(id cluster.EngineID, r *cluster.Claim, tried []cluster.EngineID) bool {
	others := slices.DeleteFunc(slices.Clone(tried), func(other cluster.EngineID) bool { return other == id })
	_, offers, _ := s.evaluate(r, others, time.Now())
	return slices.ContainsFunc(offers, func(o offer) bool { return o.ID() == id })
}

// doubtContexts marks context windows as unconfirmed where a node or an engine restarts, because its settings may have changed.
func (s *Scheduler) doubtContexts() {
	v := s.deps.View()
	for id, state := range s.engines {
		t, ok := v.Target(id)
		if !ok {
			continue
		}
		engineIsDown := t.Engine.Condition == cluster.EngineDown || t.Engine.Condition == cluster.EngineStarting
		nodeRestarted := state.boot != 0 && state.boot != t.Node.Boot
		if engineIsDown || nodeRestarted {
			for _, p := range state.models {
				p.found.confirmed = false
			}
		}
		state.boot = t.Node.Boot
	}
}
