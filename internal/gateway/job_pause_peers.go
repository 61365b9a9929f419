package gateway

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A background job is a request with low priority, which is paused when a higher priority needs its engine. Only the engine's node sees
// all requests for that engine, but only the entry node, which has the job's client, can pause it. So the engine's node asks the entry
// node to do so.

const (
	// backgroundHeader tells the engine's node that a request has low priority. Its value is pausableJob, or "1".
	backgroundHeader = "X-Ollamamax-Background"
	pausableJob      = "pausable"

	// pausePath asks an entry node to pause the job with the request's X-Request-Id.
	pausePath = "/internal/requests/pause"
	// recallHeader in such a request says that the job is still waiting for a slot.
	recallHeader = "X-Ollamamax-Recall"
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

// MayPause always returns true, because only the entry node knows. If the job cannot pause after all, the other request waits inside the
// engine.
func (p peerPauser) MayPause() bool { return true }

// Pause asks the entry node to pause the job, without waiting for its response.
func (p peerPauser) Pause() { p.askSoon(http.Header{}) }

// Recall is like Pause.
func (p peerPauser) Recall() { p.askSoon(http.Header{recallHeader: {"1"}}) }

func (p peerPauser) askSoon(header http.Header) {
	go func() {
		if err := p.askEntry(header); err != nil && p.ctx.Err() == nil {
			p.g.deps.Log.Debug("cannot ask an entry node to pause a background job", "id", p.id, "err", err)
		}
	}()
}

func (p peerPauser) askEntry(header http.Header) error {
	out, err := http.NewRequestWithContext(p.ctx, http.MethodPost, "http://"+string(p.entry)+pausePath, nil)
	if err != nil {
		return err
	}
	out.Header = header
	out.Header.Set("X-Request-Id", p.id)

	resp, err := p.g.deps.Peers.RoundTrip(out)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// servePause serves pausePath on the job's entry node.
func (g *Gateway) servePause(w http.ResponseWriter, r *http.Request) {
	id := r.Header.Get("X-Request-Id")
	asker := cluster.NodeID(r.RemoteAddr)

	// Clients choose the IDs, so several jobs may match. Only one of them is paused.
	isFound := false
	g.requests.each(func(x *exchange) {
		if p := x.progress.pauser.Load(); !isFound && p != nil && x.id == id {
			isFound = p.pauseOn(asker, r.Header.Get(recallHeader) != "")
		}
	})

	w.WriteHeader(http.StatusNoContent)
}
