package gateway

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Only the engine's node sees the requests of all entry nodes, but only a job's entry node can pause it. So the engine's node asks the
// entry node to pause it. Older nodes neither mark their jobs nor ask, so between them nothing is paused.

const (
	// backgroundHeader tells the engine's node that a request has low priority. Its value is pausableJob, or "1".
	backgroundHeader = "X-Ollamamax-Background"
	pausableJob      = "pausable"

	// pausePath asks an entry node to pause the job with the request's X-Request-Id.
	pausePath = "/internal/requests/pause"
)

// markBackground sets backgroundHeader for another node.
func (a *attempt) markBackground(out *http.Request) {
	if a.claim.Priority != cluster.Low {
		return
	}
	value := "1"
	if p, hasPauser := a.claim.Pauser.(*pauser); hasPauser && p.hasAllowance() {
		value = pausableJob
	}
	out.Header[backgroundHeader] = []string{value}
}

// readBackground adds to a claim what its entry node has said in backgroundHeader.
func (g *Gateway) readBackground(x *exchange, claim *cluster.Claim) {
	value := x.r.Header.Get(backgroundHeader)
	if value != "" {
		claim.Priority = cluster.Low
	}
	if value == pausableJob {
		claim.Pauser = peerPauser{g: g, ctx: x.ctx, entry: claim.Gateway, id: x.id}
	}
}

// peerPauser is the cluster.Pauser of another entry node's job.
type peerPauser struct {
	g     *Gateway
	ctx   context.Context // ends with the job's attempt
	entry cluster.NodeID
	id    string
}

// MayPause assumes the best. If the job cannot pause after all, a request waits for it inside the engine.
func (p peerPauser) MayPause() bool { return true }

func (p peerPauser) Pause() {
	go func() {
		if err := p.askEntry(); err != nil && p.ctx.Err() == nil {
			p.g.deps.Log.Debug("cannot ask an entry node to pause a background job", "id", p.id, "err", err)
		}
	}()
}

func (p peerPauser) askEntry() error {
	out, err := http.NewRequestWithContext(p.ctx, http.MethodPost, "http://"+string(p.entry)+pausePath, nil)
	if err != nil {
		return err
	}
	out.Header.Set("X-Request-Id", p.id)
	resp, err := p.g.deps.Peers.RoundTrip(out)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func (g *Gateway) servePause(w http.ResponseWriter, r *http.Request) {
	id, asker := r.Header.Get("X-Request-Id"), cluster.NodeID(r.RemoteAddr)
	isFound := false // clients choose the IDs, so several jobs may match
	g.requests.each(func(x *exchange) {
		if p := x.progress.pauser.Load(); !isFound && p != nil && x.id == id {
			isFound = p.pauseOn(asker)
		}
	})
	w.WriteHeader(http.StatusNoContent)
}
