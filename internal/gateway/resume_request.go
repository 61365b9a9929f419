package gateway

import (
	"context"
	"errors"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file builds the request by which an engine resumes an interrupted response. The parameter before is always the response so far.
// These are the methods:
//
//   - Raw has the engine render the client's prompt, appends the text so far, and sends that as a raw prompt.
//   - Probe is like Raw, but also finds out what the chat template writes before the text.
//   - Prefill appends the text to the client's request, as a final assistant message.
//   - Replay sends the client's request again.
//   - Finish asks no engine, because the response has reached its token limit.

// chooseMethod tries the resume methods from best to worst, and returns the request for the first one that is possible. It records that
// method in next. The method Finish has no request.
func (r *resumer) chooseMethod(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) (*request, error) {
	for {
		method, why := resume.Decide(before, facts)
		if method == resume.None && !r.mayStartOver {
			return nil, cannotResumeError(why)
		}

		*next = continuation{method: method, tools: next.tools, needsContext: resume.NeedsContext(before)}
		next.countPrompt = func(on *cluster.Lease) int { return r.countPrompt(r.x.ctx, on) }
		var req *request
		var err error
		switch method {
		case resume.Finish:
			err = r.prepareFinish(ctx, lease, next, before, facts)
		case resume.None, resume.Replay:
			// None gets here only if the client has nothing yet, so the response may start over.
			next.method = resume.Replay
			req = r.sameRequest()
		case resume.Prefill:
			req, err = r.prefillRequest(ctx, lease, next, before, facts)
		default:
			req, err = r.rawRequest(ctx, lease, next, before, facts)
		}
		if err == nil {
			return req, nil
		}

		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		r.g.deps.Log.Debug(
			"cannot resume the response with this method; trying the next one", "id", r.x.id, "node", lease.Name(), "method", method,
			"why", err,
		)
		before.Refused |= method.Set()
	}
}

// responseFor returns the response so far, together with the client's request in the API format that an engine reads. It also returns
// the tools that have another name in that format.
func (r *resumer) responseFor(to cluster.Target, memory *reservation) (resume.Response, map[string]dialect.ToolName, error) {
	req := r.g.withAliasThink(to, r.req)
	before := resume.Response{
		Path:            req.Path,
		Body:            req.text,
		Text:            dialect.Unescape(r.text),
		Thinking:        dialect.Unescape(r.thinking),
		Pieces:          r.tokens,
		HasToolCall:     r.calls.hasWhole(),
		HasHalfCall:     r.calls.half,
		Unsent:          r.mayStartOver,
		HasOtherContent: r.hasOtherContent,
		Suspect:         r.hidden.count > 0,
		Refused:         resume.Methods(r.refused.Load()),
		Background:      r.isBackground,
		Paused:          r.isPaused,
	}
	if req.renamed() {
		before.Model = req.Model
	}

	route := req.translatesFor(to.Engine)
	if route == "" {
		return before, nil, nil
	}

	t, err := req.translate(to, req.Model, memory)
	if err == nil {
		err = memory.reserve(int64(t.Body.Len()))
	}
	if err != nil {
		return before, nil, fmt.Errorf("translate the request to %s: %w", route, err)
	}
	before.Path = route
	before.Body = t.Body.Bytes()
	return before, t.Tools, nil
}

// prepareFinish asks the engine for what the last record of a response at its token limit has: the prompt's count, and the context.
func (r *resumer) prepareFinish(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) error {
	next.count.prompt = r.countPrompt(ctx, lease)

	// The context needs the prompt with which the response would go on if it had no limit.
	before.Refused |= resume.Finish.Set()
	method, _ := resume.Decide(before, facts)
	_, hasContext := resume.ToContext(before, facts)
	if !hasContext || (method != resume.Raw && method != resume.Probe) {
		return next.keepContext(nil)
	}
	prompt, err := r.rawPrompt(ctx, lease, method, before, facts)
	if err != nil {
		return next.keepContext(nil)
	}
	return next.keepContext(r.askForContext(ctx, lease, prompt, before))
}

var errNoContext = errors.New("it returned no context, which the next prompt needs")

// keepContext keeps the context for the response's last record. It fails if there is none although the client needs one.
func (c *continuation) keepContext(context []byte) error {
	c.context = context
	if context == nil && c.needsContext {
		return errNoContext
	}
	return nil
}

// prefillRequest makes the request for the method Prefill. If the client's text has as many tokens
// as its limit allows, the method becomes Finish.
func (r *resumer) prefillRequest(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) (_ *request, err error) {
	next.seam, err = r.tryTemplate(ctx, lease, before, facts)
	if err != nil {
		return nil, err
	}

	// An agent's prompt is long and its limit is far away, so its response does not wait for a count.
	if facts.Continues == cluster.ByRendering && !r.req.has(dialect.Tools) {
		before, err = r.countAhead(ctx, lease, next, prefilledPrompt{facts}, before, facts)
		if err != nil || next.method == resume.Finish {
			return nil, err
		}
	}

	body, err := resume.PrefillBody(before, facts)
	if err != nil {
		return nil, err
	}

	// The body is set as text, because the engine's name for the model may still have to be substituted in it.
	d := r.req.derive(before.Path, nil)
	d.setText(body.Bytes())
	return d.done(), nil
}

// tryTemplate returns an error if an Ollama's chat template closes a final assistant message, which
// a trial rendering shows.
func (r *resumer) tryTemplate(ctx context.Context, lease *cluster.Lease, before resume.Response, facts resume.Facts) (resume.Seam, error) {
	if facts.Continues != cluster.ByRendering {
		return resume.Seam{}, nil
	}

	body, err := resume.Trial(before, facts)
	if err != nil {
		return resume.Seam{}, err
	}
	trial, err := r.render(ctx, lease, dialect.ChatRoute, body)
	if err != nil {
		return resume.Seam{}, err
	}
	return resume.ReadTrial(before, trial)
}

// rawRequest makes the request for the methods Raw and Probe. If the client's text has as many tokens as its limit allows, the method
// becomes Finish.
func (r *resumer) rawRequest(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) (*request, error) {
	prompt, err := r.rawPrompt(ctx, lease, next.method, before, facts)
	if err != nil {
		return nil, err
	}
	// The prompt is checked before the engine spends a prefill on counting it.
	next.parse, err = prompt.check(before)
	if err != nil {
		return nil, err
	}

	before, err = r.countAhead(ctx, lease, next, prompt, before, facts)
	if err != nil {
		return nil, err
	}
	if next.method == resume.Finish {
		return nil, next.keepContext(r.askForContext(ctx, lease, prompt, before))
	}

	body, err := prompt.continued(before)
	if err != nil {
		return nil, err
	}
	next.countPrompt = func(on *cluster.Lease) int { return r.recountAtEnd(on, prompt, before, false).prompt }
	next.measure = func(text string) (tokenCount, []byte) {
		whole := before
		whole.Text = text
		return r.recountAtEnd(lease, prompt, whole, true), r.askForContext(r.x.ctx, lease, prompt, whole)
	}
	return r.promptRequest(dialect.GenerateRoute, body), nil
}

// rawPrompt is the client's prompt, as the resuming engine has rendered it.
type rawPrompt struct {
	plain resume.Rendering
	whole *resume.Rendering // rendered together with a response; only for the method Probe
	facts resume.Facts
}

// rawPrompt has the engine render the client's prompt.
func (r *resumer) rawPrompt(
	ctx context.Context, lease *cluster.Lease, method resume.Method, before resume.Response, facts resume.Facts,
) (rawPrompt, error) {
	path, body, err := resume.Render(before, facts)
	if err != nil {
		return rawPrompt{}, err
	}
	plain, err := r.render(ctx, lease, path, body)
	if err != nil || method == resume.Raw {
		return rawPrompt{plain: plain, facts: facts}, err
	}

	path, body, err = resume.RenderWhole(before, facts)
	if err != nil {
		return rawPrompt{}, err
	}
	whole, err := r.render(ctx, lease, path, body)
	return rawPrompt{plain: plain, whole: &whole, facts: facts}, err
}

// check returns an error if the prompt cannot be continued, and otherwise the parser for the continuation.
func (p rawPrompt) check(before resume.Response) (resume.Parser, error) {
	if _, err := p.continued(before); err != nil {
		return nil, err
	}
	return resume.ParserOf(before, p.plain, p.whole, p.facts)
}

// continued returns the body for /api/generate that has the prompt and the client's text.
func (p rawPrompt) continued(before resume.Response) (rawjson.Pieces, error) {
	if p.whole == nil {
		return resume.RawBody(before, p.plain, p.facts)
	}
	return resume.ProbedBody(before, p.plain, *p.whole, p.facts)
}

// sameRequest returns the client's request once more.
func (r *resumer) sameRequest() *request {
	d := r.req.edit()
	d.origin = fromGateway
	return d.done()
}

// promptRequest returns a request of the gateway's own that has the client's prompt.
func (r *resumer) promptRequest(path string, body rawjson.Pieces) *request {
	return r.req.derive(path, body).done()
}

// sideRequest returns a request of the gateway's own for which the engine processes no prompt, and needs no KV cache.
func (r *resumer) sideRequest(path string, body rawjson.Pieces) *request {
	d := r.req.derive(path, body)
	d.turn = nil
	d.detour = r.detour
	return d.done()
}
