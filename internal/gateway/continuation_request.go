package gateway

import (
	"context"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// descend tries the resume methods from best to worst, and returns the request for the first one that is possible. It records that method
// in next. The method Finish has no request.
func (r *resumer) descend(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) (*request, error) {
	for {
		method, why := resume.Decide(before, facts)
		if method == resume.None && !r.mayStartOver {
			return nil, cannotResumeError(why)
		}
		*next = continuation{method: method, tools: next.tools}
		var req *request
		var err error
		switch method {
		case resume.Finish:
		case resume.None, resume.Replay: // with None the client has nothing yet, so the response may start over
			next.method, req = resume.Replay, r.sameRequest()
		case resume.Prefill:
			req, err = r.prefilled(ctx, lease, next, before, facts)
		default:
			req, err = r.raw(ctx, lease, next, before, facts)
		}
		if err == nil {
			return req, nil
		}
		if ctx.Err() != nil { // nobody waits for the rest any more
			return nil, context.Cause(ctx)
		}
		r.g.deps.Log.Debug(
			"cannot resume the response with this method; trying the next one", "id", r.x.id, "node", lease.Name(), "method", method,
			"why", err,
		)
		before.Refused |= method.Set()
	}
}

// responseFor returns the client's part of the response, with the request in the form that an engine reads, and the tools that have
// another name in that form.
func (r *resumer) responseFor(to cluster.Target, memory *loan) (resume.Response, map[string]dialect.ToolName, error) {
	a := resume.Response{
		Path: r.req.Path, Body: r.req.text, Text: dialect.Unescape(r.text), Thinking: dialect.Unescape(r.thinking), Pieces: r.pieces,
		Called: r.calls.whole || r.calls.half, Foreign: r.foreign, Suspect: r.hidden.count > 0, Refused: resume.Methods(r.refused.Load()),
		Background: r.isBackground, Paused: r.isPaused,
	}
	if r.req.renamed() {
		a.Model = r.req.Model
	}
	route := r.req.translatesFor(to.Engine)
	if route == "" {
		return a, nil, nil
	}
	t, err := r.req.translate(to, r.req.Model, memory)
	if err == nil {
		err = memory.take(int64(t.Body.Len()))
	}
	if err != nil {
		return a, nil, fmt.Errorf("translate the request to %s: %w", route, err)
	}
	a.Path, a.Body = route, t.Body.Bytes()
	return a, t.Tools, nil
}

// prefilled makes the request for the method Prefill.
func (r *resumer) prefilled(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) (*request, error) {
	if facts.Continues == cluster.ByRendering {
		body, err := resume.Trial(before, facts)
		if err != nil {
			return nil, err
		}
		trial, err := r.render(ctx, lease, dialect.ChatRoute, body)
		if err != nil {
			return nil, err
		}
		if next.seam, err = resume.ReadTrial(before, trial); err != nil {
			return nil, err
		}
	}
	body, err := resume.PrefillBody(before, facts)
	if err != nil {
		return nil, err
	}
	d := r.req.derive(before.Path, nil)
	d.replace(body) // asCalled needs the text
	return d.done(), nil
}

// raw makes the request for the methods Raw and Probe. If the client's text has as many tokens as its limit allows, the method
// becomes Finish.
func (r *resumer) raw(
	ctx context.Context, lease *cluster.Lease, next *continuation, before resume.Response, facts resume.Facts,
) (*request, error) {
	prompt, err := r.rawPrompt(ctx, lease, next.method, before, facts)
	if err == nil {
		next.parse, err = prompt.check(before) // before the engine spends a prefill on counting the prompt
	}
	if err != nil {
		return nil, err
	}
	limit := resume.Limit(before, facts)
	next.count = r.recount(ctx, lease, prompt, before, limit >= 0)

	// Ollama cuts a raw prompt at its beginning, where the system prompt is. A chat loses its oldest messages instead.
	if r.truncatedTo > 0 && r.mayStartOver {
		return nil, errSmallWindow
	}

	before.Pieces = max(before.Pieces, next.count.response)
	if limit >= 0 && before.Pieces >= limit {
		next.method = resume.Finish
		return nil, nil
	}
	body, err := prompt.continued(before)
	if err != nil {
		return nil, err
	}
	next.contextOf = func(text string) []byte {
		whole := before
		whole.Text = text
		return r.askForContext(lease, prompt, whole)
	}
	return r.derived(dialect.GenerateRoute, body), nil
}

// rawPrompt is the client's prompt, as the resuming engine has rendered it.
type rawPrompt struct {
	plain resume.Rendering
	whole *resume.Rendering // only for the method Probe
	facts resume.Facts
}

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
	if path, body, err = resume.RenderWhole(before, facts); err != nil {
		return rawPrompt{}, err
	}
	whole, err := r.render(ctx, lease, path, body)
	return rawPrompt{plain: plain, whole: &whole, facts: facts}, err
}

// check returns an error if the prompt cannot be continued, and otherwise the parser for the continuation.
func (p rawPrompt) check(a resume.Response) (resume.Parser, error) {
	if _, err := p.continued(a); err != nil {
		return nil, err
	}
	return resume.ParserOf(a, p.plain, p.whole, p.facts)
}

// continued returns the body for /api/generate that has the prompt and the client's text.
func (p rawPrompt) continued(a resume.Response) (rawjson.Pieces, error) {
	if p.whole == nil {
		return resume.RawBody(a, p.plain, p.facts)
	}
	return resume.ProbedBody(a, p.plain, *p.whole, p.facts)
}

// sameRequest returns the client's request once more.
func (r *resumer) sameRequest() *request {
	d := r.req.edit()
	d.origin = fromGateway
	return d.done()
}

// derived returns a request of the gateway's own that has the client's prompt.
func (r *resumer) derived(path string, body rawjson.Pieces) *request {
	return r.req.derive(path, body).done()
}

// question returns a request of the gateway's own for which the engine processes no prompt, and needs no KV cache.
func (r *resumer) question(path string, body rawjson.Pieces) *request {
	d := r.req.derive(path, body)
	d.turn = nil
	return d.done()
}
