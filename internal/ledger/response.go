package ledger

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Response is the ledger for one prompt whose client has named the response that it asks for. If a node was lost with that response,
// the prompt is not counted again: see handover.go. Its methods are those of Ledger, for one goroutine.
type Response struct {
	ledger *Ledger
	name   string
	isLost func(context.Context, cluster.NodeID) bool

	id       string // the name and the API key, hashed
	held     []holder
	handover *handover // nil if the prompt counts
}

// Begin is Ledger.Begin. It returns no quota for a prompt that does not count.
func (r *Response) Begin(ctx context.Context, c cluster.Caller, address string) (quota cluster.Quota, err error) {
	l := r.ledger
	r.held = l.holders(c, address)
	if len(r.held) == 0 {
		return quota, nil
	}
	sum := sha256.Sum256([]byte(c.Key + " " + r.name))
	r.id = hex.EncodeToString(sum[:12])
	for _, node := range l.nodesWith(r.held, r.id) {
		if node == lastRun || r.isLost(ctx, node) {
			l.takeOver(r.held, r.id, node)
		}
	}
	r.handover = l.enterHandover(ctx, r.held, r.id)
	if r.handover != nil {
		r.publish(r.handover.stage)
		return quota, nil
	}
	quota, err = l.Begin(ctx, c, address)
	if err == nil {
		r.publish(queued)
	}
	return quota, err
}

// Check is Ledger.Check. A response that an engine had begun is not checked again, because limits never cut one off.
func (r *Response) Check(c cluster.Caller, address string) (wait time.Duration, err error) {
	if r.handover == nil || r.handover.stage == queued {
		wait, err = r.ledger.Check(c, address)
	}
	if wait == 0 && err == nil {
		r.publish(generating)
	}
	return wait, err
}

// End is Ledger.End. In a handover, a prompt that has only rendered a template or counted tokens costs nothing.
func (r *Response) End(c cluster.Caller, address, model string, spent cluster.Spent) {
	if h := r.handover; h != nil {
		generated := spent.OutputTokens > 1 || spent.SentToFallback
		defer h.leave(model != "", generated)
		if !generated {
			model, spent = "", cluster.Spent{}
		}
	}
	if !r.ledger.stopped.Load() { // otherwise the client may resume it after the restart
		r.ledger.change(r.held, func(a *account) { delete(a.open, r.id) })
	}
	r.ledger.End(c, address, model, spent)
}

// publish lets the other nodes know of the response.
func (r *Response) publish(s Stage) {
	r.ledger.change(r.held, func(a *account) {
		if len(a.open) < maxOpen || a.open[r.id] != "" {
			a.open[r.id] = s
		}
	})
}
