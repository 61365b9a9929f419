package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// The entry node tells a node that chooses context windows what it knows about a prompt's length, and learns whether the prompt has
// fitted. That node refuses a prompt that it cannot hold on its GPU. If no other node can, it gets the prompt again and does its best.

const (
	// lengthHeader carries a local.Length to the engine's node, and fitHeader a local.Fit back. Older nodes ignore them.
	lengthHeader = "X-Ollamamax-Length"
	fitHeader    = "X-Ollamamax-Fit"

	lengthForm = "%d %d %d"
	fitForm    = "%d %d %d %t %d"
)

const errSmallWindow = refusedError("its context window cannot grow enough for the prompt")

func (req *request) withLength(l local.Length) *request {
	d := req.edit()
	d.length = l
	return d.done()
}

// lengthOn returns what is known about the length of the client's prompt.
func (x *exchange) lengthOn(lease *cluster.Lease) local.Length {
	length := local.Length{Most: lease.Context.MostTokens, Likely: lease.Context.LikelyTokens}
	if p := x.probe; p != nil && p.room > 0 {
		length = local.Length{Most: p.room, Likely: p.room}
	}
	if tokens := int(x.tooLong.Load()); tokens > 0 { // a resumed response must lose the same messages
		length = local.Length{Most: max(length.Most, tokens), Likely: tokens, IfTooLong: local.Truncate}
	}
	return length
}

// fitOnNode is sendIfItFits for a node that chooses context windows.
func (g *Gateway) fitOnNode(ctx context.Context, req *request, a *attempt) (*http.Response, error) {
	lease, length := a.lease.Context, a.x.lengthOn(a.lease)
	if lease.Exceeded == nil || !req.mayBeTruncatedOn(a.target) {
		resp, err := g.sendAttempt(ctx, req.withLength(length), a)
		mustMoveOn := a.x.losesPrompt(a.fit, a.claim.MinContext) && a.target.ID() != a.claim.PausedOn
		if err == nil && resp.StatusCode == http.StatusOK && mustMoveOn {
			_ = resp.Body.Close() // only read from
			return nil, errSmallWindow
		}
		return resp, err
	}
	length.IfTooLong = local.Refuse
	resp, err := g.sendAttempt(ctx, req.withLength(length), a)
	if err != nil {
		return nil, err
	}
	if lease.Unsure && a.fit.Default > 0 {
		lease.Found(a.fit.Default, true, a.excluded)
	}
	if refused := a.fit.Refused; refused > 0 {
		_ = resp.Body.Close()          // only read from
		if a.context != lease.Tokens { // the node has just corrected its largest window
			g.deps.Refresh(ctx, a.target)
		}
		exceeds := max(refused-1, min(refused, a.context))
		// Nodes could otherwise pass the prompt around for ever.
		mayMoveOn := int(a.x.refusals.Add(1)) <= 2*len(g.deps.View().Nodes)
		if !lease.Exceeded(exceeds, a.excluded) && mayMoveOn {
			return nil, lessContextError{exceeds: exceeds}
		}
		a.expectTruncation(refused >= a.context)
		a.x.tooLong.Store(int64(refused))
		a.admitted = true
		resp, err = g.sendAttempt(ctx, req.withLength(a.x.lengthOn(a.lease)), a)
		a.expectTruncation(!a.fit.Whole)
	}
	a.judgeFit(req)
	return resp, err
}

// losesPrompt reports whether a resumed response would lose a part of a prompt that the first engine processed in full. A node may grant
// a smaller context window than it advertises, for example while another model is busy.
func (x *exchange) losesPrompt(fit local.Fit, neededWindow int) bool {
	return !fit.Whole && fit.Window > 0 && fit.Window < neededWindow && x.progress.truncating.Load() == 0
}

// judgeFit notes whether the engine has truncated the prompt, or may have.
func (a *attempt) judgeFit(req *request) {
	a.context = cmp.Or(a.context, a.lease.Context.Tokens)
	a.outcome.MayBeTruncated = a.truncated || (!a.fit.Whole && a.lease.Context.MostTokens >= a.context)
	if a.outcome.MayBeTruncated && !a.truncated && a.context > 0 {
		a.leastTokens = leastTokens(req.reread().Texts())
		a.expectTruncation(a.leastTokens > a.context)
	}
}

// noteFit records what the engine's node has found out. A node that serves another gateway passes it on.
func (a *attempt) noteFit(f local.Fit) {
	a.fit, a.context, a.loading = f, cmp.Or(f.Window, a.context), a.loading+f.Loading
	switch {
	case f == local.Fit{}:
	case a.x.local:
		a.x.w.Header().Set(fitHeader, fmt.Sprintf(fitForm, f.Window, f.Default, f.Refused, f.Whole, f.Loading))
	default:
		a.x.progress.context.Store(int64(f.Window))
	}
}

// readLength reads lengthHeader. It returns the zero value for any other text.
func readLength(text string) (l local.Length) {
	if text == "" {
		return l
	}
	_, err := fmt.Sscanf(text, lengthForm, &l.Most, &l.Likely, &l.IfTooLong)
	if err != nil || l.IfTooLong > local.Truncate {
		return local.Length{}
	}
	l.Most, l.Likely = cluster.BoundedTokens(l.Most), cluster.BoundedTokens(l.Likely)
	return l
}

// readFit reads fitHeader. It returns the zero value for any other text.
func readFit(text string) (f local.Fit) {
	if text == "" {
		return f
	}
	if _, err := fmt.Sscanf(text, fitForm, &f.Window, &f.Default, &f.Refused, &f.Whole, &f.Loading); err != nil {
		return local.Fit{}
	}
	f.Window, f.Default, f.Refused = cluster.BoundedTokens(f.Window), cluster.BoundedTokens(f.Default), cluster.BoundedTokens(f.Refused)
	f.Loading = min(max(f.Loading, 0), local.LoadTimeout)
	return f
}
