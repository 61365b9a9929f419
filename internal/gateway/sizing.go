package gateway

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/window"
)

// The node of an Ollama gives each request its context window, whichever gateway has sent it. A prompt that may not fit is sent with
// "truncate": false. So one that fits costs one request, and the refusal of another tells how far the window must grow.

// sizing is one request on its way into this node's Ollama.
type sizing struct {
	g       *Gateway
	x       *exchange
	req     *request
	to      cluster.Target
	outcome *cluster.Outcome
	length  promptLength
	need    window.Need
	fit     fit
	call    *native.Call // nil until the request has been converted from /v1
	memory  loan         // for that

	wasReady bool // the engine has responded just before it got a window that it has never listed
}

// sizedModel returns the request's model if the engine's node chooses context windows for it.
func sizedModel(req *request, t cluster.Target) (cluster.Model, bool) {
	if !t.IsMain() || !req.Infers || req.has(dialect.WrongType) {
		return cluster.Model{}, false
	}
	held, _ := t.Model(req.Key())
	return held, held.MaxContext > 0
}

// sendToOwn sends a request to an engine of this node, with the context window that it needs.
func (g *Gateway) sendToOwn(ctx context.Context, x *exchange, req *request, to cluster.Target, o *cluster.Outcome) (*http.Response, fit, error) {
	held, sized := sizedModel(req, to)
	_, generates := dialect.FormOf(req.Path)
	switch {
	case !sized:
	case req.isUnload():
		g.deps.Windows.Unloaded(held)
	case generates, !req.embeds(): // the Sizer must also know of a reload that it cannot prevent
		s := sizing{g: g, x: x, req: req, to: to, outcome: o, length: req.promptLength(), memory: loan{of: &g.bodies}}
		defer s.memory.giveBack()
		s.need = s.needOf(held)
		resp, err := s.run(ctx)
		return resp, s.fit, err
	case req.Path == dialect.EmbedRoute && !req.has(dialect.OwnContext): // a node of 0.3.0 measures prompts in this way
		if tokens := g.deps.Windows.Grown(held); tokens > 0 {
			req = req.inWindow(window.Choice{NumCtx: tokens}, mayTruncate)
		}
	}
	resp, err := g.sendTurn(x, req, to, g.outgoing(ctx, x, req), o)
	return resp, fit{}, err
}

// needOf describes the request to the Sizer.
func (s *sizing) needOf(held cluster.Model) window.Need {
	req := s.req
	need := window.Need{Model: held, NumCtx: req.NumCtx, Options: req.Runner, Prompt: s.length.likely, Output: req.MaxTokens}
	_, generates := dialect.FormOf(req.Path)
	switch {
	case !generates: // a route such as that for transcriptions cannot ask for a window
	case req.has(dialect.OwnContext) && req.NumCtx == 0: // the engine makes what it will of such a value
		need.NumCtx = 1
	case req.OneVariant:
	case req.has(dialect.WebSearch) && !cluster.Outgrows(need.Prompt, need.Output, cmp.Or(held.Context, cluster.UsualContext)):
		// Only Ollama's own /v1 searches.
	case req.has(dialect.OwnContext | dialect.Truncation), s.length.ifTooLong == truncate:
		need.Freedom = window.MayShare
	default:
		need.Freedom = window.MayGrow
	}
	return need
}

// maxRounds bounds how often a request is sent: in a shared window, in the default one, in a larger one, and in a smaller one again.
const maxRounds = 5

// run sends the request until the engine accepts it, or no other window would help.
func (s *sizing) run(ctx context.Context) (*http.Response, error) {
	for round := 1; ; round++ {
		if round == maxRounds {
			s.need.Freedom = window.Fixed
		}
		c, err := s.choose(ctx)
		if err != nil {
			return nil, err
		}
		resp, err := s.try(ctx, c)
		if resp != nil || err != nil {
			return resp, err
		}
	}
}

// choose returns the request's window, as soon as no other request is making the window grow.
func (s *sizing) choose(ctx context.Context) (window.Choice, error) {
	for {
		c := s.g.deps.Windows.Choose(s.to, s.need)
		if c.Later == nil {
			return c, nil
		}
		if err := s.await(ctx, c.Later); err != nil {
			return c, err
		}
	}
}

// await waits for other requests. The time counts as loading, as it would inside the engine.
func (s *sizing) await(ctx context.Context, closed <-chan struct{}) error {
	began := time.Now()
	select {
	case <-closed:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	s.fit.loading += time.Since(began)
	s.current()
	return nil
}

// try sends the request in one window. It returns neither a response nor an error if another window is to be tried.
func (s *sizing) try(ctx context.Context, c window.Choice) (*http.Response, error) {
	sizer := s.g.deps.Windows
	s.fit = fit{context: c.Tokens, base: c.Default, loading: s.fit.loading}
	policy := s.truncation(c)
	sized, err := s.sized(ctx, c, policy)
	if err != nil {
		s.g.deps.Log.Debug("cannot choose a request's context window", "id", s.x.id, "why", err)
		sizer.End(c, false)
		s.need.Freedom = window.Fixed
		return nil, nil
	}
	if stands, err := s.prepare(ctx, c, sized); !stands {
		s.abandon(ctx, c, err)
		return nil, err
	}
	sizer.Sending(c)
	resp, err := s.g.sendTurn(s.x, sized, s.to, s.g.outgoing(ctx, s.x, sized), s.outcome)
	if err != nil {
		s.abandon(ctx, c, err)
		return nil, err
	}
	s.fit.whole = policy == mustFit || s.length.most < c.Tokens
	if s.settle(ctx, c, policy, resp) {
		return s.answer(sized, resp)
	}
	_ = resp.Body.Close() // only read from
	return nil, nil
}

// abandon ends a Choice whose prompt has got no response. err may be nil.
func (s *sizing) abandon(ctx context.Context, c window.Choice, err error) {
	// A broken connection is dialled again, so the error does not tell whether the engine was gone before.
	if err != nil && s.wasReady && contextError(ctx) == nil {
		s.g.deps.Windows.Broke(c)
	}
	s.g.deps.Windows.End(c, false)
}

// truncation returns whether the engine may truncate the prompt in a window.
func (s *sizing) truncation(c window.Choice) truncation {
	if s.length.most < cmp.Or(c.Tokens, leastContext) || s.need.Freedom == window.Fixed || s.length.ifTooLong == truncate {
		return mayTruncate
	}
	limit := s.g.deps.Windows.Limit(s.to, s.need, c)
	if s.length.ifTooLong == refusePrompt || c.Grows || limit > 0 && (s.length.ifTooLong == growOrPass || s.need.Prompt < limit) {
		return mustFit
	}
	return mayTruncate
}

// prepare comes before a window grows. It saves the conversations that the reload would lose, and makes sure that the model stays
// on the GPU before a long prompt is processed.
func (s *sizing) prepare(ctx context.Context, c window.Choice, req *request) (stands bool, err error) {
	if !c.Grows {
		return true, nil
	}
	if err := s.await(ctx, c.Ready); err != nil {
		return false, err
	}
	if s.g.deps.Prompts != nil && s.to.Node.PromptCache != nil {
		s.g.deps.Prompts.MakeWay(ctx, s.to.ID().Name, req.Key(), true)
	}
	s.wasReady = c.Untried && s.refreshed(ctx).Engine.Condition == cluster.EngineReady
	if !c.MaySpill {
		return true, nil
	}
	began := time.Now()
	status, text, err := s.g.askEngine(ctx, s.x, s.to, req.loading(req.keptFields()...).done(), maxRefusal)
	if err != nil {
		return false, err
	}
	s.fit.loading += time.Since(began)
	if s.isAtFault(status, text) { // nothing was loaded, and the prompt will get the same error in any window
		s.need.Freedom = window.MayShare
		return false, nil
	}
	return s.g.deps.Windows.Stands(s.refreshed(ctx), c, status == http.StatusInternalServerError), nil
}

// settle tells the Sizer of a response, and reports whether that is the last one.
func (s *sizing) settle(ctx context.Context, c window.Choice, policy truncation, resp *http.Response) (last bool) {
	sizer := s.g.deps.Windows
	if resp.StatusCode < http.StatusBadRequest {
		sizer.End(c, true)
		return true
	}
	text := peek(resp)
	if !cluster.SaysTooLong(text) {
		failed := resp.StatusCode == http.StatusInternalServerError && !s.isAtFault(resp.StatusCode, []byte(text))
		failedToLoad := c.Untried && failed && !sizer.Stands(s.refreshed(ctx), c, true)
		sizer.End(c, false)
		return !failedToLoad
	}
	sizer.End(c, true)
	message := dialect.ErrorMessage(resp.StatusCode, []byte(text))
	if strings.HasPrefix(message, "{") { // an older Ollama passes llama.cpp's whole response on
		message = dialect.ErrorMessage(resp.StatusCode, []byte(message))
	}
	prompt, context := cluster.LengthsIn(message)
	if prompt == 0 && s.length.most < c.Tokens { // nothing shows that the window is too small
		return true
	}
	c = sizer.Refused(s.refreshed(ctx), s.need, c, context)
	prompt = max(prompt, c.Tokens)
	s.fit.context, s.fit.base, s.fit.prompt = c.Tokens, c.Default, prompt
	s.need.Prompt, s.length.most = prompt, max(s.length.most, prompt)
	switch {
	case s.need.Freedom == window.MayGrow && c.NumCtx > 0 && c.Default == 0, prompt < sizer.Limit(s.to, s.need, c):
		return false
	case s.length.ifTooLong == unsaid && policy == mustFit && !s.req.has(dialect.NoTruncation): // nobody expects a refusal
		s.length.ifTooLong, s.need.Freedom = truncate, min(s.need.Freedom, window.MayShare)
		return false
	}
	return true
}

// isAtFault reports whether the engine has rejected the request itself, as for an invalid option. That says nothing about the window.
func (s *sizing) isAtFault(status int, body []byte) bool {
	return status == http.StatusInternalServerError && rejectsRequest(dialect.ErrorMessage(status, body), s.req)
}

// refreshed reads the engine's lists again, and returns the engine with them.
func (s *sizing) refreshed(ctx context.Context) cluster.Target {
	s.g.deps.Refresh(ctx, s.to)
	return s.current()
}

// current returns the engine as the node sees it now.
func (s *sizing) current() cluster.Target {
	if now, there := s.g.deps.View().Target(s.to.ID()); there {
		s.to = now
	}
	return s.to
}

// lookAtWindows lets the Sizer follow this node's engine.
func (g *Gateway) lookAtWindows() {
	if self := g.deps.View().SelfNode(); self != nil && g.deps.Windows != nil {
		g.deps.Windows.Look(self.Main())
	}
}
