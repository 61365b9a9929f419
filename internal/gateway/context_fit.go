package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// A node can choose the context window of its Ollama for each prompt. The entry node tells it what is known about the prompt's length,
// and learns whether the prompt has fitted. The node refuses a prompt that does not fit on its GPU. If no other node has more room, it
// gets the prompt again, and truncates it if necessary.

const (
	// lengthHeader carries a local.Length to the engine's node, and fitHeader a local.Fit back.
	lengthHeader = "X-Ollamamax-Length"
	fitHeader    = "X-Ollamamax-Fit"

	lengthFormat = "%d %d %d"
	fitFormat    = "%d %d %d %t %d"
)

const errSmallWindow = refusedError("its context window cannot grow enough for the prompt")

func (req *request) withLength(l local.Length) *request {
	d := req.edit()
	d.length = l
	return d.done()
}

// lengthOn returns what is known about the length of the client's prompt.
func (x *exchange) lengthOn(lease *cluster.Lease) local.Length {
	length := local.Length{Most: lease.Context.MostTokens, Likely: max(lease.Context.LikelyTokens, int(x.counted.Load()))}
	if p := x.selfTest; p != nil && p.promptTokens > 0 {
		length = local.Length{Most: p.promptTokens, Likely: p.promptTokens}
	}

	// If the prompt was too long before, a resumed response must lose the same messages.
	if tokens := int(x.tooLong.Load()); tokens > 0 {
		length = local.Length{Most: max(length.Most, tokens), Likely: tokens, IfTooLong: local.Truncate}
	}
	return length
}

// fitOnNode sends a request to a node that chooses context windows. It returns a mayNotFitError if the prompt does not fit there, and
// should go to another node.
func (g *Gateway) fitOnNode(ctx context.Context, req *request, a *attempt) (*http.Response, error) {
	lease := a.lease.Context
	length := a.x.lengthOn(a.lease)
	surelyFits := lease.Check == nil
	if surelyFits || !req.mayBeTruncatedOn(a.target) {
		return g.sendUnlessShortened(ctx, req.withLength(length), a)
	}

	length.IfTooLong = local.Refuse
	resp, err := g.sendAttempt(ctx, req.withLength(length), a)
	if err != nil {
		return nil, err
	}

	// If the scheduler was not sure of the model's default window, it learns that from the node's report.
	if lease.MustFindWindow && a.fit.Default > 0 {
		lease.Check.Found(a.fit.Default, true, a.excluded)
	}
	refusedTokens := a.fit.RefusedTokens
	if refusedTokens <= 0 {
		a.judgeFit(req)
		return resp, nil
	}

	// The node has refused the prompt. If its window is not the one that the scheduler expected, the facts on that node are outdated.
	_ = resp.Body.Close()
	if a.window != lease.Tokens {
		g.deps.Refresh(ctx, a.target)
	}

	// tooSmall is the largest window that is now known not to hold the prompt. One of exactly the prompt's length might do, unless this
	// node's was that large already.
	tooSmall := refusedTokens - 1
	if a.window >= refusedTokens {
		tooSmall = refusedTokens
	}

	// The scheduler says whether this node is still its choice. Refusals are limited, or nodes could pass the prompt around for ever.
	refusals := int(a.x.refusals.Add(1))
	mayMoveOn := refusals <= 2*len(g.deps.View().Nodes)
	stay := lease.Check.Exceeded(tooSmall, a.excluded)
	if !stay && mayMoveOn {
		return nil, mayNotFitError{exceeds: tooSmall}
	}

	// This node gets the prompt again. Once tooLong is set, lengthOn allows truncation.
	a.expectTruncation(refusedTokens >= a.window)
	a.x.tooLong.Store(int64(refusedTokens))
	a.admitted = true
	resp, err = g.sendAttempt(ctx, req.withLength(a.x.lengthOn(a.lease)), a)

	// The node's report replaces the prediction above.
	a.expectTruncation(!a.fit.Whole)
	a.judgeFit(req)
	return resp, err
}

// sendUnlessShortened sends a request, and returns errSmallWindow if it resumes a response and has lost a part of its prompt. That loss is
// accepted only on the engine where a background job was paused.
func (g *Gateway) sendUnlessShortened(ctx context.Context, req *request, a *attempt) (*http.Response, error) {
	resp, err := g.sendAttempt(ctx, req, a)
	mustMoveOn := a.x.losesPrompt(a.fit, neededWindow(a.claim, a.target)) && a.target.ID() != a.claim.PausedOn
	if err == nil && resp.StatusCode == http.StatusOK && mustMoveOn {
		_ = resp.Body.Close()
		return nil, errSmallWindow
	}
	return resp, err
}

// neededWindow returns the smallest context window that is trusted to hold a prompt which the engine's node has not confirmed as whole.
func neededWindow(c *cluster.Claim, t cluster.Target) int {
	if replica, _ := t.Model(c.Key()); c.CanConfirm(replica) {
		return c.FirstWindow
	}
	return c.MinContext
}

// losesPrompt reports whether a resumed response would lose a part of a prompt that the first engine processed in full. A node may grant
// a smaller context window than it advertises, for example if a larger one fails to load.
func (x *exchange) losesPrompt(fit local.Fit, neededWindow int) bool {
	isTooSmall := fit.Window > 0 && fit.Window < neededWindow
	wasTruncatedBefore := x.progress.truncated.Load() != 0
	return !fit.Whole && isTooSmall && !wasTruncatedBefore
}

// judgeFit notes whether the engine has truncated the prompt, or may have.
func (a *attempt) judgeFit(req *request) {
	a.window = cmp.Or(a.window, a.lease.Context.Tokens)
	mayExceedWindow := !a.fit.Whole && a.lease.Context.MostTokens >= a.window
	a.outcome.MayBeTruncated = a.truncated || mayExceedWindow

	// In doubt, a lower bound for the prompt's tokens may settle it.
	if a.outcome.MayBeTruncated && !a.truncated && a.window > 0 {
		a.leastTokens = leastTokens(req.reread().Texts())
		a.expectTruncation(a.leastTokens > a.window)
	}
}

// noteFit records what the engine's node has found out. A node that serves another gateway passes it on.
func (a *attempt) noteFit(f local.Fit) {
	a.fit = f
	a.window = cmp.Or(f.Window, a.window)
	a.loading += f.Loading
	if f == (local.Fit{}) {
		return
	}

	if a.x.isFromPeer {
		a.x.w.Header().Set(fitHeader, fmt.Sprintf(fitFormat, f.Window, f.Default, f.RefusedTokens, f.Whole, f.Loading))
	} else {
		a.x.progress.window.Store(int64(f.Window))
	}
}

// readLength reads lengthHeader. It returns the zero value for any other text.
func readLength(text string) (l local.Length) {
	if text == "" {
		return l
	}
	_, err := fmt.Sscanf(text, lengthFormat, &l.Most, &l.Likely, &l.IfTooLong)
	if err != nil || l.IfTooLong > local.Truncate {
		return local.Length{}
	}

	l.Most = cluster.BoundedTokens(l.Most)
	l.Likely = cluster.BoundedTokens(l.Likely)
	return l
}

// readFit reads fitHeader. It returns the zero value for any other text.
func readFit(text string) (f local.Fit) {
	if text == "" {
		return f
	}
	if _, err := fmt.Sscanf(text, fitFormat, &f.Window, &f.Default, &f.RefusedTokens, &f.Whole, &f.Loading); err != nil {
		return local.Fit{}
	}

	f.Window = cluster.BoundedTokens(f.Window)
	f.Default = cluster.BoundedTokens(f.Default)
	f.RefusedTokens = cluster.BoundedTokens(f.RefusedTokens)
	f.Loading = min(max(f.Loading, 0), local.LoadTimeout)
	return f
}
