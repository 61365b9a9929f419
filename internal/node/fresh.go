package node

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/heartbeat"
)

// An idle node rarely probes its engines, so what it has reported may be outdated. The first request after a pause therefore starts a
// round, in which this node fetches the entry of each live node, which is that node's description of itself. The node probes its engines
// first, and stays active for periodic.IdleAfter. While requests keep coming, further rounds run in the background.
//
// A round skips the nodes whose heartbeats say that they are fresh already, and this node's heartbeats keep those active. So the rounds of
// a cluster that is in use send nothing, however many of its nodes receive requests.

const (
	// freshFor is how long after the start of a round requests may rely on its result.
	freshFor = periodic.IdleAfter - 2*time.Second
	// renewAfter is the age of the last round at which a request starts the next one.
	renewAfter = periodic.IdleAfter / 2
	// roundWait is the longest that requests wait for a round, since a node may have gone to sleep a moment ago.
	roundWait = 4 * time.Second
	// operatorWait is the same limit for requests to the management API.
	operatorWait = 500 * time.Millisecond
	// heartbeatSpan is a time within which a live node sends a heartbeat, even a late one.
	heartbeatSpan = 1500 * time.Millisecond
)

// freshness is the state of the rounds.
type freshness struct {
	requests atomic.Int64  // the open requests that need a fresh View
	rounds   chan struct{} // has a value when a round is due

	mu    sync.Mutex
	began time.Time       // when the last round began
	ready <-chan struct{} // closed when requests need not wait any more
	done  func()          // closes ready

	heard sync.Map // by cluster.NodeID: the time of the last heartbeat, if it said Fresh

	probing sync.Mutex   // held while the engines are probed
	probed  atomic.Int64 // the number of the last idle period after which the engines were probed
}

// inUse reports whether a round has just begun. Heartbeats carry this, and so keep the other nodes active.
func (f *freshness) inUse() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return isRecent(f.began)
}

// saysFresh reports whether another node has just said that it is fresh.
func (f *freshness) saysFresh(id cluster.NodeID) bool {
	at, ok := f.heard.Load(id)
	return ok && isRecent(at.(time.Time))
}

// isRecent reports whether a time is less than heartbeatSpan from now. It uses the wall clock, which goes on while this machine sleeps.
func isRecent(at time.Time) bool { return time.Since(at.Round(0)).Abs() < heartbeatSpan }

// isFresh reports whether this node is active, and has probed its engines since it was last idle.
func (n *Node) isFresh() bool {
	return !n.pace.Idle() && int64(n.pace.IdlePeriods()) == n.fresh.probed.Load()
}

// recordFreshness records what a heartbeat says about the rounds.
func (n *Node) recordFreshness(id cluster.NodeID, pulse heartbeat.Pulse, at time.Time) {
	if pulse.InUse {
		n.pace.Activate()
	}

	if pulse.Fresh {
		n.fresh.heard.Store(id, at)
	} else {
		n.fresh.heard.Delete(id)
	}
}

// requestFreshView starts a round if one is due. It returns a channel that is closed when the View is fresh enough for a request.
func (n *Node) requestFreshView() <-chan struct{} {
	n.pace.Activate()

	f := &n.fresh
	f.mu.Lock()
	defer f.mu.Unlock()

	// Round(0) strips the monotonic clock, because only the wall clock goes on while this machine sleeps.
	now := time.Now().Round(0)
	age := now.Sub(f.began)
	if age >= 0 && age < renewAfter {
		return f.ready
	}

	// Requests wait for the new round only if the last one has expired, or if the clock was set back.
	if age < 0 || age >= freshFor {
		waiting, done := context.WithTimeout(n.hurried, roundWait)
		f.ready = waiting.Done()
		f.done = done
	}

	f.began = now
	periodic.Wake(f.rounds)
	return f.ready
}

// runRounds runs the rounds that requestFreshView asks for, until ctx ends.
func (n *Node) runRounds(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.fresh.rounds:
		}

		n.fresh.mu.Lock()
		done := n.fresh.done
		n.fresh.mu.Unlock()

		n.runRound(ctx)
		done()
	}
}

// runRound returns when the View has the entries of all live nodes that may have been idle. A slow node does not hold back the entries
// of the others, because each changed entry triggers a new View when it arrives.
func (n *Node) runRound(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	var asking sync.WaitGroup
	for _, other := range n.View().Nodes {
		if other.ID != n.id && other.Punctual() && !n.fresh.saysFresh(other.ID) {
			// If the call fails, the next heartbeat brings the entry.
			asking.Go(func() { _ = n.askForEntry(limited, other.ID) })
		}
	}

	n.probeAfterIdle(ctx)
	asking.Wait()
	n.publishView()
}

// probeAfterIdle ends an idle period, and returns when this node's entry shows what has happened to its engines meanwhile.
func (n *Node) probeAfterIdle(ctx context.Context) {
	n.pace.Activate()
	n.fresh.probing.Lock()
	defer n.fresh.probing.Unlock()

	period := int64(n.pace.IdlePeriods())
	if period == n.fresh.probed.Load() {
		return
	}

	// The probe must finish even if this caller gives up, because other callers rely on it.
	n.engines.CatchUp(context.WithoutCancel(ctx))
	n.publishView()
	n.fresh.probed.Store(period)
}

// keepViewFresh keeps the cluster active until release is called. It closes ready when the View is fresh enough for a request.
func (n *Node) keepViewFresh() (ready <-chan struct{}, release func()) {
	n.fresh.requests.Add(1)
	return n.requestFreshView(), func() { n.fresh.requests.Add(-1) }
}

// isOutdated reports whether the main engine has restarted, or has changed a model, since it was last probed.
func (n *Node) isOutdated(held cluster.Model) bool {
	return n.models.HasChanged(held) || n.engine.MayHaveRestarted()
}

// freshRoutes registers the routes of the management API, and makes their requests wait briefly for a fresh View.
type freshRoutes struct {
	n  *Node
	to control.Routes
}

// HandleFunc adds a route.
func (f freshRoutes) HandleFunc(pattern string, serve func(http.ResponseWriter, *http.Request)) {
	f.to.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		if !needsFreshView(r) {
			serve(w, r)
			return
		}

		ready, release := f.n.keepViewFresh()
		defer release()
		select {
		case <-ready:
		case <-time.After(operatorWait):
		}
		serve(w, r)
	})
}

// needsFreshView is false for what monitors and `ollamamax connect` poll all day, so that they leave the cluster idle.
func needsFreshView(r *http.Request) bool {
	switch r.URL.Path {
	case "/healthz", "/readyz", "/metrics", "/api/v1/health", "/api/v1/metrics":
		return false
	}
	return r.Header.Get("Cache-Control") != "max-stale"
}
