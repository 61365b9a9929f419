package gateway

import (
	"cmp"
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A resumed response must report the token counts and durations of the whole, although its last engine has generated only the rest, and
// has seen the earlier text as a part of its prompt. This file works these figures out from the engines' own. Where these do not cover
// the whole response, it gets no counts.

// tokenCount is what an Ollama has counted before it continues a response. The number of records is no substitute: one record with an
// emoji or a Chinese character often has three tokens. A zero means that the value was not counted.
type tokenCount struct {
	prompt   int           // tokens of the client's prompt
	response int           // tokens of the client's part of the response
	cached   int           // tokens of the prompt that the engine had in its cache before
	took     time.Duration // to process these texts

	restored *cluster.Restored // the KV cache that was restored for the count, or nil
}

// maxCountReply bounds the response to a counting request, which generates only one token.
const maxCountReply = 64 << 10

// countable is a prompt whose tokens an Ollama can count.
type countable interface {
	// toCount returns a request that generates one token after the prompt, or after the prompt and
	// the response's text.
	toCount(resp resume.Response, withText bool) (path string, body rawjson.Pieces, err error)
}

func (p rawPrompt) toCount(resp resume.Response, withText bool) (string, rawjson.Pieces, error) {
	if !withText {
		resp.Text = ""
		p.whole = nil
	}
	body, err := p.continued(resume.ToCount(resp))
	return dialect.GenerateRoute, body, err
}

// prefilledPrompt is the client's own request, which the method Prefill extends.
type prefilledPrompt struct{ facts resume.Facts }

func (p prefilledPrompt) toCount(resp resume.Response, withText bool) (string, rawjson.Pieces, error) {
	build := resume.CountBody
	if withText {
		build = resume.PrefillBody
	}
	body, err := build(resume.ToCount(resp), p.facts)
	return resp.Path, body, err
}

// countAhead has an Ollama count before it continues, and returns the response with the corrected
// number of its tokens. If they reach the limit, the method becomes Finish.
func (r *resumer) countAhead(
	ctx context.Context, lease *cluster.Lease, next *continuation, p countable, before resume.Response, facts resume.Facts,
) (resume.Response, error) {
	limit := resume.Limit(before, facts)
	hasLimit := limit >= 0
	next.count = r.recount(ctx, lease, p, before, hasLimit)

	// Ollama truncates a raw prompt at its beginning, where the system prompt is. It is better to start over, because a chat only loses
	// its oldest messages.
	if r.truncatedTo > 0 && r.mayStartOver {
		return before, errSmallWindow
	}

	// Pieces counts the stream's chunks, of which one may hold several tokens. The engine's count corrects it.
	before.Pieces = max(before.Pieces, next.count.response)
	if hasLimit && before.Pieces >= limit {
		next.method = resume.Finish
	}
	return before, nil
}

// recount has an engine count the tokens of the prompt. If the response has a token limit, the text so far is counted too, because the
// continuation may only use what is left. If counting fails or takes long, the response goes on without the counts.
func (r *resumer) recount(ctx context.Context, lease *cluster.Lease, p countable, before resume.Response, hasLimit bool) tokenCount {
	// After a failover somebody is watching the stream, but a paused job is in no hurry.
	timeout := r.g.cfg().Stall.Floor
	if r.isPaused {
		timeout = r.g.cfg().Resume.Wait
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// The engine's node may restore a saved KV cache for the count, which shows as a change of progress.restored.
	restoredBefore := r.x.progress.restored.Load()
	first := r.count(ctx, lease, p, before, false)
	count := tokenCount{prompt: first.Tokens, cached: first.Cached, took: first.Took}
	if restored := r.x.progress.restored.Load(); restored != restoredBefore {
		count.restored = restored
	}

	// The text's tokens are the difference between a count with it and one without. That does not work if the prompt is truncated.
	if hasLimit && count.prompt > 0 && r.truncatedTo == 0 {
		second := r.count(ctx, lease, p, before, true)
		count.response = max(second.Tokens-count.prompt, 0)
		count.took += second.Took
	}
	return count
}

// count sends one counting request. After any error, the count is zero.
func (r *resumer) count(ctx context.Context, lease *cluster.Lease, p countable, resp resume.Response, withText bool) resume.Counted {
	began := time.Now()
	var reply []byte
	var counted resume.Counted
	path, body, err := p.toCount(resp, withText)
	if err == nil {
		reply, err = r.fetch(ctx, lease, r.promptRequest(path, body), maxCountReply, unknownLength)
	}
	if err == nil {
		counted, err = resume.ReadCount(path, reply)
	}
	if err != nil {
		r.g.deps.Log.Debug("cannot count tokens", "id", r.x.id, "node", lease.Name(), "why", err)
		return resume.Counted{}
	}

	// On /v1, Ollama's bodies have no durations.
	counted.Took = cmp.Or(counted.Took, time.Since(began))
	return counted
}

// mayCountAtEnd reports whether an engine may be asked for counts after the response. A fallback provider would charge for the prompt
// again, and after a keep_alive of 0 the engine would have to load the model again.
func (r *resumer) mayCountAtEnd(lease *cluster.Lease) bool {
	return !lease.IsFallback() && !r.req.has(dialect.NoKeepAlive)
}

// recountAtEnd is recount for a response that has ended.
func (r *resumer) recountAtEnd(lease *cluster.Lease, p rawPrompt, resp resume.Response, withText bool) tokenCount {
	if !r.mayCountAtEnd(lease) {
		return tokenCount{}
	}
	return r.recount(r.x.ctx, lease, p, resp, withText)
}

// countPrompt has an engine count the tokens of the client's prompt at the end of a response, when it usually has them in its KV cache.
// It returns 0 if that fails or takes long.
func (r *resumer) countPrompt(ctx context.Context, lease *cluster.Lease) int {
	if !r.mayCountAtEnd(lease) {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, r.g.cfg().Stall.Floor)
	defer cancel()

	tokens, err := r.askForPromptTokens(ctx, lease)
	if err != nil {
		r.g.deps.Log.Debug("cannot count the prompt's tokens; leaving the counts out", "id", r.x.id, "node", lease.Name(), "why", err)
	}
	return tokens
}

func (r *resumer) askForPromptTokens(ctx context.Context, lease *cluster.Lease) (int, error) {
	memory := reservation{budget: &r.g.bodies}
	defer memory.release()
	facts, err := r.facts(ctx, lease)
	if err != nil {
		return 0, err
	}
	before, _, err := r.responseFor(lease.Target, &memory)
	if err != nil {
		return 0, err
	}
	body, err := resume.CountBody(before, facts)
	if err != nil {
		return 0, err
	}

	// The body is set as text, because the engine's name for the model may still have to be substituted in it.
	d := r.req.derive(before.Path, nil)
	d.setText(body.Bytes())
	reply, err := r.fetch(ctx, lease, d.done(), maxRecord, unknownLength)
	form, _ := dialect.FormOf(before.Path)
	return form.Usage(reply).Prompt, err
}

// addTo adds the count's prefill to the outcome of the continuation, which found those tokens in the cache. Otherwise the scheduler would
// learn that the node's prefill takes no time.
func (c tokenCount) addTo(o *cluster.Outcome) {
	o.Restored = cmp.Or(o.Restored, c.restored)
	if c.prompt > 0 {
		o.CachedTokens = c.cached
		o.Prefill += c.took
		o.Total += c.took
	}
}

// atLimit returns the counts of a response that has reached its token limit with this many records.
func (c tokenCount) atLimit(records int) dialect.Usage {
	if c.prompt == 0 {
		return dialect.Usage{}
	}
	return dialect.Usage{Prompt: c.prompt, Output: max(records, c.response)}
}

// usage returns the counts of the whole response. records is how many the client had before the continuation, whose outcome is rest.
func (c tokenCount) usage(records int, rest cluster.Outcome) dialect.Usage {
	u := dialect.Usage{Load: rest.Load, Prefill: rest.Prefill, Eval: rest.Eval, Total: rest.Total}
	if c.prompt == 0 || rest.PromptTokens == 0 {
		return u
	}

	// The continuation's prompt was the client's prompt plus the earlier output. The difference may be too low, because a tokenizer may
	// join two tokens when it reads them again, but each record had at least one.
	earlierOutput := max(records, rest.PromptTokens-c.prompt)
	u.Prompt = c.prompt
	u.Output = earlierOutput + rest.OutputTokens
	return u
}

// durations are those of the attempts before the present one. An engine reports its own only at the end, so the gateway has measured them.
type durations struct {
	began         time.Time
	load, prefill time.Duration // of a background job's first attempt; what it repeats after a pause counts only in the total
	eval          time.Duration
}

// add adds an attempt that has ended early.
func (d *durations) add(a *attempt, between gaps) {
	if d.began.IsZero() {
		d.began = a.sent
	}
	// The first token has taken about as long as each of the others.
	d.eval += a.lastToken - a.firstToken + between.mean()

	// Only a background job keeps its first load and prefill. After a failover, those of the new node are reported.
	isBackground := a.pauser != nil
	if d.prefill > 0 || !isBackground {
		return
	}

	// If the engine has loaded the model within the request, the load took the time that the expected prefill does not explain.
	d.load = a.loading
	if d.load == 0 && !a.lease.Why.Loaded {
		d.load = max(a.firstToken-a.lease.PrefillTime, 0)
	}
	d.prefill = max(a.firstToken-d.load, 0)
}

// addTo returns the durations of the whole response. last has those of the last attempt, if its engine reports any.
func (d *durations) addTo(last dialect.Usage) dialect.Usage {
	if last.Eval == 0 {
		return last
	}

	whole := last
	whole.Load = cmp.Or(d.load, last.Load)
	whole.Prefill = cmp.Or(d.prefill, last.Prefill)
	whole.Eval += d.eval
	whole.Total = time.Since(d.began)
	return whole
}
