package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An engine that refuses a request because it is full has not failed. If other requests of this node fill it, the request goes back to its
// place in the queue. Otherwise it goes to another engine, and without one the client gets the refusal.

// fullSigns are in the 503 of a full llama-server, Ollama and SGLang.
var fullSigns = []string{"no slot available", "server busy", "queue is full"}

// crowdedError says that an engine refused a request because so many others fill it.
type crowdedError struct {
	others     int
	retryAfter time.Duration
}

func (e crowdedError) Error() string {
	return fmt.Sprintf("the engine is at capacity with %d requests", e.others)
}

// saysFull tells whether the response of an engine with a lease of a slot refuses the request for lack of one.
func (a *answer) saysFull() bool {
	if a == nil || a.lease.Crowded == nil {
		return false
	}
	if a.resp.StatusCode != http.StatusServiceUnavailable {
		return a.resp.StatusCode == http.StatusTooManyRequests
	}
	text := strings.ToLower(string((*a.buf)[:min(a.n, maxRefusal)]))
	return slices.ContainsFunc(fullSigns, func(sign string) bool { return strings.Contains(text, sign) })
}

// noteFull tells the scheduler of such a response. It returns a crowdedError if the request should wait for a slot.
func (a *answer) noteFull() error {
	pause := retryAfter(a.resp.Header)
	others := a.lease.Crowded(pause)
	a.returnSlot() // two requests might wait for each other's
	if others > 0 {
		return crowdedError{others: others, retryAfter: pause}
	}
	return nil
}

// hadNoSlot tells whether an attempt's error sends the request back to its place in the queue.
func hadNoSlot(err error) bool {
	return errors.As(err, new(fullError)) || errors.As(err, new(crowdedError))
}

// returnableFor is the age up to which a request that a full engine has refused goes back to the gateway that sent it.
const returnableFor = time.Second

// attemptOwn is attempt for a request of another gateway. If the engine is full, a young request gets a fullError. An older one waits in
// this node's queue: otherwise this node's own clients would take every slot that gets free.
func (g *Gateway) attemptOwn(x *exchange, req *request, lease *cluster.Lease) (*answer, error) {
	for own := lease.Target; ; {
		a, err := g.attempt(x.ctx, x, req, lease, false)
		var crowded crowdedError
		if !errors.As(err, &crowded) {
			return a, err
		}
		if time.Since(req.Since) < returnableFor {
			held, _ := own.Model(req.Key())
			busy := max(crowded.others, own.Slots.Total, held.Slots) // the gateway must not see a free one among told slots
			return nil, fullError{Slots: cluster.Slots{Busy: busy, Total: crowded.others}, retryAfter: crowded.retryAfter}
		}
		if lease, err = g.awaitOwn(x, req, own); err != nil {
			return nil, refusedError("the node's engine is at capacity: " + err.Error())
		}
	}
}

// awaitOwn waits for a slot of one of this node's engines.
func (g *Gateway) awaitOwn(x *exchange, req *request, own cluster.Target) (*cluster.Lease, error) {
	var others []cluster.EngineID
	for _, n := range g.deps.View().Nodes {
		for t := range n.Targets() {
			if t.ID() != own.ID() {
				others = append(others, t.ID())
			}
		}
	}
	held, _ := own.Model(req.Key())
	req.Pinned, req.Digest, req.Again = true, held.Kin(), true
	lease, err := g.deps.Acquire(x.ctx, &req.Request, others)
	if err != nil {
		return nil, err
	}
	if lease.ID() != own.ID() { // an engine that is new in the View
		lease.Done(cluster.Outcome{})
		return nil, cluster.ErrNobody
	}
	lease.Context = cluster.LeaseContext{} // the asking gateway keeps the prompt whole
	return lease, nil
}
