package node

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// timeToRefuseQueued is the last part of the grace period, in which the requests that are still queued get an error response.
	timeToRefuseQueued = time.Second
	// idleGrace is how long a stop waits for other work than responses, such as a copy of a model to another node.
	idleGrace = 30 * time.Second
	// idleCheckInterval is the time between two checks whether responses are running.
	idleCheckInterval = time.Second
	// stopPropagationTime is how long the news of a stop may take to reach the other nodes.
	stopPropagationTime = 250 * time.Millisecond
)

// StopTime returns the longest that a stop takes with the present settings.
func (n *Node) StopTime() time.Duration { return n.settings.Current().Node.StopTime() }

// delayStop waits until a load balancer has seen that this node is not ready, or until Hurry.
func (n *Node) delayStop(delay time.Duration) {
	if delay == 0 {
		return
	}
	n.log.Info("reporting not ready, and serving until node.stop_delay has passed; a second Ctrl-C stops at once", "delay", delay)
	periodic.Sleep(n.hurried, delay)
}

// closeWhenUnready ends a client's connection after the response once the node was told to stop, so that the client's next request
// goes through the load balancer again. Server.SetKeepAlivesEnabled would also close idle connections, on which a request may be under way.
func (n *Node) closeWhenUnready(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.unready.Load() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// hidesClosedPorts reports whether a connection to a closed port of this machine times out, as it does behind Windows Firewall.
// `ollamamax connect` could then not tell a node that finishes its responses from one that has lost power, and would give them up. So such a
// node keeps its API's port open until they have ended.
func (n *Node) hidesClosedPorts() bool { return n.computer.Machine.OS == "windows" }

// refuseWhenStopping takes the place of the closed port on a node that hidesClosedPorts. Only the health check is still served.
func (n *Node) refuseWhenStopping(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.hidesClosedPorts() && n.stopping.Load() && r.URL.Path != "/api/v1/health" {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"error":"this node is shutting down"}`)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// endResponses takes no new requests and waits for the running responses. After grace, or Hurry, it aborts them.
// Without running responses, it waits at most idleGrace.
func (n *Node) endResponses(ctx context.Context, grace time.Duration) {
	if running := n.runningResponses(); running > 0 {
		n.log.Info("stopping when the running requests have finished; a second Ctrl-C aborts them", "answers", running, "grace", grace)
	} else {
		n.log.Info("stopping")
	}

	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	stopCancel := context.AfterFunc(n.hurried, cancel)
	defer stopCancel()
	go func() {
		n.awaitIdleGrace(ctx)
		cancel()
	}()

	// The queue is emptied shortly before the end, so that its requests get an error response instead of a broken connection.
	queueCtx, cancelQueue := context.WithTimeout(ctx, grace-timeToRefuseQueued)
	defer cancelQueue()
	stopRefusal := context.AfterFunc(queueCtx, func() { n.scheduler.RefuseAll("this node is shutting down") })
	defer stopRefusal()

	stopDisconnect := context.AfterFunc(ctx, n.disconnectSilent)
	defer stopDisconnect()

	var ending sync.WaitGroup
	defer ending.Wait()
	for _, s := range []*http.Server{n.server, n.ollamaServer, n.peerHTTP} {
		ending.Go(func() {
			staysOpen := s == n.server && n.hidesClosedPorts()
			for staysOpen && len(n.gateway.Requests(false)) > 0 && ctx.Err() == nil {
				periodic.Sleep(ctx, idleCheckInterval)
			}
			if err := s.Shutdown(ctx); err != nil && ctx.Err() != nil {
				n.log.Warn("aborted the requests that were still running")
				// Close fails only for sockets that are already gone.
				_ = s.Close()
			}
		})
	}
}

// runningResponses counts the requests of this node's clients, or those at its engines if they are more.
func (n *Node) runningResponses() int {
	return max(len(n.gateway.Requests(false)), n.engines.AllBusy())
}

// awaitIdleGrace waits until idleGrace has passed and no response is running, or until ctx ends.
func (n *Node) awaitIdleGrace(ctx context.Context) {
	periodic.Sleep(ctx, idleGrace-idleCheckInterval)
	for ctx.Err() == nil {
		// The pause after the check lets a response that has just ended send its last bytes.
		isIdle := n.runningResponses() == 0
		periodic.Sleep(ctx, idleCheckInterval)
		if isIdle && n.runningResponses() == 0 {
			return
		}
	}
}

// awaitOtherStops waits until this node knows which others were stopped at the same moment, as when a cluster is scaled down.
// Otherwise each would count on the votes of the others, and end before it has handed over its own.
func (n *Node) awaitOtherStops(announced time.Time) {
	if n.View().Voters > 1 {
		periodic.Sleep(n.hurried, stopPropagationTime-time.Since(announced))
	}
}

// disconnectSilent ends the connections to silent nodes. A response fills the buffers of such a connection, and closing any of its
// streams would then wait for minutes.
func (n *Node) disconnectSilent() {
	for _, other := range n.View().Nodes {
		if !other.Punctual() {
			n.meshHost.Disconnect(other.ID)
		}
	}
}
