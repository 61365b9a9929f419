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
	// growthLimitLasts is how long a window is not expected to grow after its node has refused a prompt instead of growing it.
	growthLimitLasts = time.Minute
)

// foundContext is what this gateway has seen of the default context of one model on one node.
type foundContext struct {
	asked    bool   // the gateway has asked the engine
	tokens   int    // what the engine said; 0 if it does not report it
	digest   string // the model's digest at that time
	reported int    // Model.Context at that time; if that changes, the node's report is newer
	// confirmed says that the engine has shown the known context since its last start. Otherwise its owner may have changed it.
	confirmed bool
	// unloads says that the engine keeps no model loaded (OLLAMA_KEEP_ALIVE=0). Asking it again would cost each prompt a second load.
	unloads bool
}

// growthLimit is a size beyond which a node has recently failed to grow a context window.
type growthLimit struct {
	tokens int
	until  time.Time
}

// defaultContext returns the context of a request without NumCtx, 0 if unknown. asked says that this gateway has asked the engine.
func (stats *modelStats) defaultContext(m cluster.Model) (tokens int, asked bool) {
	f := stats.found
	isCurrent := f.digest == m.Digest && f.reported == m.Context
	if f.asked && isCurrent {
		return cmp.Or(f.tokens, cluster.BoundedTokens(m.Context)), true
	}
	return cluster.BoundedTokens(m.Context), false
}

// leaseContext returns what the holder of a lease needs to keep the prompt from being truncated.
func (s *Scheduler) leaseContext(b *bid, r *cluster.Claim) cluster.LeaseContext {
	m := s.model(r.Key())
	m.followVersion(b.model.Digest)

	c := cluster.LeaseContext{Tokens: b.window.tokens, MostTokens: m.mostTokens(r), LikelyTokens: m.likelyTokens(r)}
	c.MostTokens = max(c.MostTokens, r.Tokens(1)+cluster.BoundedTokens(b.model.OwnText))
	c.MustFindWindow = b.window.unsure && c.MostTokens > leastContext && !r.Loads

	surelyFits := !c.MustFindWindow && (c.Tokens == 0 || c.MostTokens < c.Tokens)
	if b.nodeChoosesWindow() && r.LongestInput == 0 {
		// The node may be unable to let the window grow just now.
		surelyFits = c.MostTokens <= leastContext
	}
	if surelyFits {
		return c
	}

	c.Check = windowCheck{s: s, r: r, id: b.ID(), stats: b.stats, held: b.model, expected: c.Tokens}
	return c
}

// windowCheck implements cluster.WindowCheck. It has copies of what it needs from the bid, which is no longer valid when it is called.
type windowCheck struct {
	s        *Scheduler
	r        *cluster.Claim
	id       cluster.EngineID
	stats    *modelStats
	held     cluster.Model
	expected int // the size to which the window was expected to grow
}

func (c windowCheck) Found(tokens int, keptLoaded bool, tried []cluster.EngineID) (isStillChosen bool) {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()

	before, _ := c.stats.defaultContext(c.held)
	isNews := before != tokens || !c.stats.found.confirmed
	c.stats.found = foundContext{
		asked:     true,
		tokens:    cluster.BoundedTokens(tokens),
		digest:    c.held.Digest,
		reported:  c.held.Context,
		confirmed: true,
		unloads:   !keptLoaded,
	}

	// If the scheduler knew this window when it chose the node, the choice stands.
	if !isNews {
		return true
	}
	return c.s.isBidder(c.id, c.r, tried)
}

func (c windowCheck) Exceeded(tokens int, tried []cluster.EngineID) (isStillChosen bool) {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()

	shouldHaveGrown := tokens < c.expected && c.held.MaxContext > 0 && c.r.Grows
	if shouldHaveGrown {
		c.stats.growthLimit = growthLimit{tokens: tokens, until: time.Now().Add(growthLimitLasts)}
	}

	// The request is judged as its next attempt would be, which knows that the prompt exceeds this window.
	longer := *c.r
	longer.TooSmallWindow = max(c.r.TooSmallWindow, tokens)
	return c.s.isBidder(c.id, &longer, tried)
}

// isBidder reports whether the engine that has a request is still among those from which the scheduler would choose.
func (s *Scheduler) isBidder(id cluster.EngineID, r *cluster.Claim, tried []cluster.EngineID) bool {
	others := slices.DeleteFunc(slices.Clone(tried), func(other cluster.EngineID) bool { return other == id })
	_, bids, _ := s.evaluate(r, others, time.Now())
	return slices.ContainsFunc(bids, func(b bid) bool { return b.ID() == id })
}

// doubtContexts marks context windows as unconfirmed where a node or an engine restarts, because its settings may have changed.
func (s *Scheduler) doubtContexts() {
	v := s.deps.View()
	for id, state := range s.engines {
		t, ok := v.Target(id)
		if !ok {
			continue
		}

		nodeRestarted := state.boot != 0 && state.boot != t.Node.Boot
		if t.Engine.IsStopped() || nodeRestarted {
			for _, stats := range state.models {
				stats.found.confirmed = false
			}
		}
		state.boot = t.Node.Boot
	}
}
