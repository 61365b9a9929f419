package gateway

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An engine that refuses a request because it is full has not failed. If other requests of this node fill it, the request goes back to its
// place in the queue. Otherwise it goes to another engine, and without one the client gets the refusal.

// fullMessages are in the 503 of a full llama-server, Ollama and SGLang.
var fullMessages = []string{"no slot available", "server busy", "queue is full"}

// saysFull reports whether the engine has refused the request for lack of a slot.
func (a *attempt) saysFull() bool {
	hasLeasedSlot := a.lease.SlotTracker != nil
	if !hasLeasedSlot {
		return false
	}
	if a.resp.StatusCode != http.StatusServiceUnavailable {
		return a.resp.StatusCode == http.StatusTooManyRequests
	}

	text := strings.ToLower(string(a.head(maxRefusal)))
	return slices.ContainsFunc(fullMessages, func(sign string) bool { return strings.Contains(text, sign) })
}

// noteFull reports such a refusal to the scheduler. It returns a crowdedError if the request should wait for a slot.
func (a *attempt) noteFull() error {
	delay := retryAfter(a.resp.Header)
	others := a.tracker.Crowded(delay)

	// The lease ends now, or else two requests might wait for each other's slot. A running hedge is not affected.
	a.endLease()
	if others > 0 {
		return crowdedError{others: others, retryAfter: delay}
	}
	return nil
}

// returnableFor is the age up to which a request that a full engine has refused goes back to the gateway that sent it.
const returnableFor = time.Second

// attemptOwn sends another node's request to an engine of this node. If the engine is full, a young request gets a fullError. An older
// one waits in this node's queue, because otherwise this node's own clients would take every slot that becomes free.
func (g *Gateway) attemptOwn(x *exchange, req *request, granted grant) (*attempt, error) {
	own := granted.Target
	for {
		// An error response is passed on too, because the other node decides what follows it.
		a, failed := g.start(x.ctx, x, req, granted, noHedge)
		if a != nil {
			return a, nil
		}
		crowded, isCrowded := errors.AsType[crowdedError](failed.err)
		if !isCrowded {
			return nil, failed.err
		}

		if time.Since(granted.claim.Since) < returnableFor {
			// The engine's real capacity is the number of requests that fill it. The other node may assume more slots, so Busy covers
			// those too, or else it would see a free one.
			model, _ := own.Model(req.Key())
			busy := max(crowded.others, own.Slots.Total, model.Slots)
			return nil, fullError{Busy: busy, Total: crowded.others, retryAfter: crowded.retryAfter}
		}

		var err error
		granted, err = g.awaitOwn(x, *granted.claim, own)
		if err != nil {
			return nil, refusedError("the node's engine is at capacity: " + err.Error())
		}
	}
}

// awaitOwn waits for a slot of one of this node's engines.
func (g *Gateway) awaitOwn(x *exchange, claim cluster.Claim, own cluster.Target) (grant, error) {
	var others []cluster.EngineID
	for _, t := range g.targets(func(t cluster.Target) bool { return t.ID() != own.ID() }) {
		others = append(others, t.ID())
	}

	model, _ := own.Model(claim.Key())
	claim.Purpose = cluster.ForRetry
	claim.Pinned = true
	claim.Digest = model.Kin()
	granted, err := g.lease(x, &claim, others, inQueue)
	if err != nil {
		return grant{}, err
	}

	// The scheduler may have chosen an engine that has appeared since the others were excluded.
	if granted.ID() != own.ID() {
		granted.release()
		return grant{}, cluster.ErrNobody
	}

	// The entry node guards against truncation, so this node need not.
	granted.Context = cluster.LeaseContext{}
	return granted, nil
}
