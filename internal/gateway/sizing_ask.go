package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// The entry node tells a node that chooses context windows what it knows about a prompt's length, and hears how the prompt has fitted.

const (
	// lengthHeader carries a promptLength to the engine's node, and fitHeader a fit back. Older nodes ignore them.
	lengthHeader = "X-Ollamamax-Length"
	fitHeader    = "X-Ollamamax-Fit"

	lengthForm = "%d %d %d"
	fitForm    = "%d %d %d %t %d"
)

// promptLength is what the entry node knows about a prompt, in tokens. The zero value means that it has said nothing.
type promptLength struct {
	most, likely int
	ifTooLong    overflow
}

// overflow is what the engine's node does with a prompt that may be too long. The numbers are a part of lengthHeader.
type overflow uint8

const (
	unsaid       overflow = iota // it lets the window grow if it can, and otherwise the engine truncates the prompt
	growOrPass                   // it returns the engine's refusal, but does not ask for one if the window cannot grow
	refusePrompt                 // it asks the engine for a refusal in any case
	truncate                     // the prompt is known to be too long, so the engine truncates it
)

// fit is how a prompt has fitted into its context window. The figures are tokens, and 0 means unknown.
type fit struct {
	context int
	base    int  // the model's default window
	prompt  int  // if the engine has refused it
	whole   bool // the engine has not truncated the prompt
	loading time.Duration
}

// promptLength returns what the entry node has said about the prompt, or else a guess.
func (req *request) promptLength() promptLength {
	if req.length.most > 0 {
		return req.length
	}
	return promptLength{most: req.Tokens(1), likely: req.Tokens(dialect.BytesPerToken)}
}

func (req *request) withLength(l promptLength) *request {
	d := req.edit()
	d.length = l
	return d.done()
}

// sendToSizer is sendIfItFits for a node that chooses context windows.
func (g *Gateway) sendToSizer(ctx context.Context, x *exchange, req *request, a *attempt) (*http.Response, error) {
	lease := a.lease.Context
	length := promptLength{most: lease.MostTokens, likely: lease.LikelyTokens}
	if lease.Exceeded == nil || !req.mayBeCutOn(a.target) {
		return g.sendLeased(ctx, x, req.withLength(length), a)
	}
	length.ifTooLong = a.overflow(req)
	if length.ifTooLong == truncate {
		a.context = cmp.Or(req.NumCtx, g.contextOn(a.target, &req.Request), lease.Tokens)
		a.expectCut(true)
	}
	resp, err := g.sendLeased(ctx, x, req.withLength(length), a)
	if err != nil {
		return nil, err
	}
	if lease.Unsure && a.fit.base > 0 {
		lease.Found(a.fit.base, true, a.excluded)
	}
	if a.fit.prompt > 0 && !a.cut {
		_ = resp.Body.Close() // only read from
		exceeds := max(a.fit.prompt-1, a.context)
		if !lease.Exceeded(exceeds, a.excluded) {
			return nil, lessContextError{exceeds: exceeds}
		}
		a.expectCut(true)
		length.ifTooLong = truncate
		resp, err = g.sendAdmitted(ctx, x, req.withLength(length), a)
	}
	a.judgeFit(req)
	return resp, err
}

// overflow returns what the node is to do if the prompt is too long. A refusal on /v1 needs a conversion, so it is asked for only
// if it is likely, or may lead to a larger window.
func (a *attempt) overflow(req *request) overflow {
	lease := a.lease.Context
	if lease.Tokens == 0 || lease.MostTokens < lease.Tokens {
		return refusePrompt
	}
	a.leastTokens = leastTokens(req.reread().Texts())
	switch surelyTooLong := max(a.claim.Exceeds, a.leastTokens) >= lease.Tokens; {
	case !lease.Exceeded(lease.Tokens, a.excluded):
		return refusePrompt
	case surelyTooLong && !lease.Unsure:
		return truncate
	case req.Refusable, surelyTooLong, lease.LikelyTokens >= lease.Tokens:
		return refusePrompt
	}
	return growOrPass
}

// judgeFit notes whether the engine has truncated the prompt, or may have.
func (a *attempt) judgeFit(req *request) {
	a.context = cmp.Or(a.context, a.lease.Context.Tokens)
	a.outcome.MayBeCut = a.cut || !a.fit.whole && a.lease.Context.MostTokens >= a.context
	if a.outcome.MayBeCut && !a.cut && a.context > 0 {
		a.leastTokens = leastTokens(req.reread().Texts())
		a.expectCut(a.leastTokens > a.context)
	}
}

// noteFit takes what the engine's node has found out. A node that serves another gateway passes it on.
func (a *attempt) noteFit(f fit) {
	a.fit, a.context, a.loading = f, cmp.Or(f.context, a.context), a.loading+f.loading
	switch {
	case f == fit{}:
	case a.x.local:
		a.x.w.Header().Set(fitHeader, fmt.Sprintf(fitForm, f.context, f.base, f.prompt, f.whole, f.loading))
	default:
		a.x.progress.context.Store(int64(f.context))
	}
}

// tell puts what is known about a prompt into a request for another node.
func (l promptLength) tell(out *http.Request) {
	if l.most >= leastContext {
		out.Header[lengthHeader] = []string{fmt.Sprintf(lengthForm, l.most, l.likely, l.ifTooLong)}
	}
}

// readLength reads lengthHeader. It returns the zero value for any other text.
func readLength(text string) (l promptLength) {
	if text == "" {
		return l
	}
	_, err := fmt.Sscanf(text, lengthForm, &l.most, &l.likely, &l.ifTooLong)
	if err != nil || l.ifTooLong > truncate {
		return promptLength{}
	}
	l.most, l.likely = cluster.BoundedTokens(l.most), cluster.BoundedTokens(l.likely)
	return l
}

// readFit reads fitHeader. It returns the zero value for any other text.
func readFit(text string) (f fit) {
	if text == "" {
		return f
	}
	if _, err := fmt.Sscanf(text, fitForm, &f.context, &f.base, &f.prompt, &f.whole, &f.loading); err != nil {
		return fit{}
	}
	f.context, f.base, f.prompt = cluster.BoundedTokens(f.context), cluster.BoundedTokens(f.base), cluster.BoundedTokens(f.prompt)
	f.loading = min(max(f.loading, 0), loadTimeout)
	return f
}
