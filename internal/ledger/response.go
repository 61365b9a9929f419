package ledger

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Response is the ledger for one prompt whose client has given the response a name, so that it can be resumed through another node. If a
// node was lost with that response, this node takes it over and does not count the prompt again. That is called a handover.
// The methods are those of Ledger, but only one goroutine may use them.
type Response struct {
	ledger *Ledger
	name   string
	isLost func(context.Context, cluster.NodeID) bool

	id       string // the name and the API key, hashed
	holders  []holder
	handover *handover // nil if the prompt counts
}

// Begin is Ledger.Begin. It returns no quota for a prompt that does not count.
func (r *Response) Begin(ctx context.Context, c cluster.Caller, address string) (quota cluster.Quota, err error) {
	l := r.ledger
	holders := l.holders(c, address)

	// A handover first asks whether a node is lost. A caller without limits is spared that delay.
	if !slices.ContainsFunc(holders, holder.hasLimits) {
		return l.Begin(ctx, c, address)
	}
	r.holders = holders

	sum := sha256.Sum256([]byte(c.Key + " " + r.name))
	r.id = hex.EncodeToString(sum[:12])

	// Take the response over if it was running on a node that is lost, or on this node before its restart.
	for _, node := range l.nodesWith(r.holders, r.id) {
		if node == lastRun || r.isLost(ctx, node) {
			l.takeOver(r.holders, r.id, node)
		}
	}

	r.handover = l.enterHandover(ctx, r.holders, r.id)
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
		// A prompt that only counts tokens may produce one token, so that does not count as generating.
		generated := spent.OutputTokens > 1 || spent.SentToFallback
		engineWorked := model != ""
		defer h.leave(engineWorked, generated)
		if !generated {
			model = ""
			spent = cluster.Spent{}
		}
	}

	// During a shutdown the response stays open, because the client may resume it after the restart.
	if !r.ledger.stopped.Load() {
		r.ledger.updateAccounts(r.holders, func(a *account) { delete(a.open, r.id) })
	}
	r.ledger.End(c, address, model, spent)
}

// publish lets the other nodes know of the response and its stage, unless the account has too many open responses.
func (r *Response) publish(s Stage) {
	r.ledger.updateAccounts(r.holders, func(a *account) {
		if len(a.open) < maxOpen || a.open[r.id] != "" {
			a.open[r.id] = s
		}
	})
}
