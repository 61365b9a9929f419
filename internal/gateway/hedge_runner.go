package gateway

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An Ollama sends nothing while it processes a prompt or generates a tool call, so its silence does not tell work from a freeze. Its
// runner process does. So during a long silence, the engine's node is asked to watch that. A node may not see the process, for example
// in a container, and then only the length of the silence counts.

// runnerPath streams a line for each sign of work of the runner that the query's engine and model name.
const runnerPath = "/internal/runner/work"

// runnerState is what the watch of a runner has shown.
type runnerState uint8

const (
	runnerUnseen runnerState = iota
	runnerWorks
	runnerStands // it may be in a long step, which on a slow machine can take a minute
	runnerIsFrozen
)

func (s runnerState) isStill() bool { return s == runnerStands || s == runnerIsFrozen }

// runnerWatch follows the runner of a silent attempt.
type runnerWatch struct {
	mu       sync.Mutex
	askedAt  time.Time
	workedAt time.Time // the last sign of work, or the beginning of the watch; zero while no watch runs
}

func (w *runnerWatch) setWorkedAt(at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.workedAt = at
}

// begin reports whether a watch should begin. There is one try in each silence.
func (w *runnerWatch) begin(silent time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.workedAt.IsZero() || time.Since(w.askedAt) <= silent {
		return false
	}
	w.askedAt = time.Now()
	w.workedAt = w.askedAt
	return true
}

// runnerState returns what is known about the runner of an attempt.
func (g *Gateway) runnerState(a *attempt) runnerState {
	// These are multiples of Stall.Ceiling.
	const (
		standsAfter = 2
		frozenAfter = 10
	)

	a.runner.mu.Lock()
	defer a.runner.mu.Unlock()
	still := time.Since(a.runner.workedAt)
	switch ceiling := g.cfg().Stall.Ceiling; {
	case a.runner.workedAt.IsZero():
		return runnerUnseen
	case still < standsAfter*ceiling:
		return runnerWorks
	case still < frozenAfter*ceiling:
		return runnerStands
	}
	return runnerIsFrozen
}

// watchRunner has the runner of a silent attempt watched until the attempt ends, if another engine could take over.
func (g *Gateway) watchRunner(a *attempt, silent time.Duration) {
	if g.deps.WatchRunner == nil || silent < g.cfg().Stall.Ceiling {
		return
	}
	model := a.claim.Key()
	isOther := func(r cluster.Replica) bool { return r.ID() != a.target.ID() && r.Serves() }
	if !slices.ContainsFunc(g.deps.View().Holders(model), isOther) || !a.runner.begin(silent) {
		return
	}

	a.x.running.Go(func() {
		err := g.followRunner(a.ctx, a.target.ID(), model, func() { a.runner.setWorkedAt(time.Now()) })
		a.runner.setWorkedAt(time.Time{})
		if a.ctx.Err() == nil {
			g.deps.Log.Debug("cannot see whether a silent model is working", "id", a.x.id, "on", a.target.Name(), "why", err)
		}
	})
}

// followRunner is Deps.WatchRunner for an engine of any node.
func (g *Gateway) followRunner(ctx context.Context, id cluster.EngineID, model string, worked func()) error {
	if id.Node == g.deps.View().Self {
		return g.deps.WatchRunner(ctx, id.Name, model, worked)
	}

	query := url.Values{"engine": {id.Name}, "model": {model}}
	out, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+string(id.Node)+runnerPath+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	resp, err := g.deps.Peers.RoundTrip(out)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("its node returned status %d", resp.StatusCode)
	}

	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		worked()
	}
	return lines.Err()
}

// serveRunnerWork serves runnerPath on the engine's node.
func (g *Gateway) serveRunnerWork(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	// The end of the body tells the other node all that it needs. If it has left, the request's context ends the watch.
	_ = g.deps.WatchRunner(r.Context(), query.Get("engine"), query.Get("model"), func() {
		fmt.Fprintln(w)
		_ = http.NewResponseController(w).Flush()
	})
}
