// Package fallback checks the requests that go to fallback providers. Each one passes the Guard of the node on which its provider is
// configured, so the daily token quota holds for the whole cluster without consensus.
//
// The package does not decide which requests fall back: schedule does. It does not probe the fallback provider or know
// its key: engine does.
//
// Invariants: only a request with cluster.FallbackAllowedHeader is sent. No header of a client is sent, except those that describe the
// body. A request's worst case is reserved, and saved, before it is sent, so a day's tokens exceed the quota by at most a tenth. The
// usage that a provider reports is accepted only if it is plausible.
//
// Start reading at Guard.RoundTrip.
package fallback

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Deps is what a Guard needs of its node.
type Deps struct {
	Log *slog.Logger
	// File keeps today's counts.
	File string
	// Engines carries requests to this node's engines. The URL's host is the engine's name.
	Engines http.RoundTripper
	// Fallback returns the named engine and its number of slots. The engine is nil if it is not a fallback provider.
	Fallback func(name string) (e *cluster.Engine, slots int)
	// Changed is called when the result of Describe has changed. It must not block.
	Changed func()
}

// Guard sits in front of a node's engines, and checks the requests to those that are fallback providers.
type Guard struct {
	deps    Deps
	news    chan struct{} // wakes Run
	stopped chan struct{} // closed when Run ends

	mu       sync.Mutex
	accounts map[string]*account // by the fallback provider's name

	saving  sync.Mutex
	saved   []byte // what the file has
	saveErr error  // of the last try
}

// Open returns a Guard with the counts of its file.
func Open(deps Deps) *Guard {
	g := &Guard{
		deps:     deps,
		news:     make(chan struct{}, 1),
		stopped:  make(chan struct{}),
		accounts: map[string]*account{},
	}
	g.load()
	return g
}

const (
	// pollInterval is how often Run checks for changes that no event announces: the end of a backoff, a new day, or a
	// stream that exceeds its reservation.
	pollInterval = time.Second
	// minReportInterval is the least time between two reports. All other nodes fetch each one.
	minReportInterval = 200 * time.Millisecond
)

// Run saves the counts and reports changes, until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	defer g.save()
	defer close(g.stopped)
	ticker := periodic.NewTicker(ctx, pollInterval)
	defer ticker.Stop()

	var published map[string]report
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-g.news:
		}

		if current := g.reports(); !maps.EqualFunc(current, published, report.equal) {
			published = current
			g.deps.Changed()
		}
		g.save()

		periodic.Sleep(ctx, minReportInterval)
	}
}

func (g *Guard) wake() {
	periodic.Wake(g.news)
}

func (g *Guard) reports() map[string]report {
	g.mu.Lock()
	defer g.mu.Unlock()

	all := map[string]report{}
	now := time.Now()
	for name := range g.accounts {
		all[name] = g.account(name, now).report(now)
	}
	return all
}

// Describe adds today's state to the fallback providers among a node's added engines. It replaces each provider's Engine with a changed
// copy. If a provider is no longer in the list, its problems are forgotten, but its token count is kept.
func (g *Guard) Describe(engines []cluster.EngineState) {
	g.mu.Lock()
	defer g.mu.Unlock()

	present := map[string]bool{}
	now := time.Now()
	for i, state := range engines {
		if state.Engine.Fallback == nil {
			continue
		}
		engine := *state.Engine
		today := g.account(engine.Name, now).report(now)

		provider := *engine.Fallback
		provider.UsedTokens = today.used
		provider.Cause = today.trouble.Cause
		provider.Why = today.trouble.Text
		provider.Closed = today.inBackoff
		provider.ModelsInBackoff = today.models
		if today.used >= provider.DailyTokens {
			provider.Cause = cluster.CauseUsedUp
			provider.Why = usedUpMessage(provider.DailyTokens)
			provider.Closed = true
		}

		engine.Fallback = &provider
		engines[i].Engine = &engine
		present[engine.Name] = true
	}

	for name, a := range g.accounts {
		if !present[name] {
			a.forgetFailures()
		}
	}
}

// account returns today's account of a fallback provider. The caller holds g.mu.
func (g *Guard) account(name string, now time.Time) *account {
	a := g.accounts[name]
	if a == nil {
		a = &account{}
		g.accounts[name] = a
	}
	a.switchDay(now.UTC().Format(time.DateOnly))
	return a
}

// RoundTrip sends a request to one of the node's engines. If nothing was sent to a fallback provider, the error is
// cluster.ErrFallbackFull, an error that wraps cluster.ErrFallbackRefused, or a dial error.
func (g *Guard) RoundTrip(r *http.Request) (*http.Response, error) {
	e, slots := g.deps.Fallback(r.URL.Host)
	if e == nil {
		return g.deps.Engines.RoundTrip(r)
	}

	// The request is copied, because admit may replace its body.
	r = r.WithContext(r.Context())
	c := &call{guard: g, engine: e}
	if err := c.admit(r, slots); err != nil {
		if r.Body != nil {
			_ = r.Body.Close()
		}
		return nil, err
	}
	return c.send(r)
}
