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

// tokenCount is what an Ollama has counted before it continues a response. The number of records is no substitute: one record with an
// emoji or a Chinese character often has three tokens. A zero was not counted.
type tokenCount struct {
	prompt   int           // tokens of the client's prompt
	response int           // tokens of the client's part of the response
	cached   int           // tokens of the prompt that the engine had in its cache before
	took     time.Duration // to process these texts

	restored *cluster.Restored // the KV cache that was restored for the count, or nil
}

// maxCountReply bounds a response with one token.
const maxCountReply = 64 << 10

// recount lets a node count the tokens of the prompt. With limited, it also counts those of the client's text, because the rest of
// the response may only have the remainder. If counting fails or takes long, the response goes on without the counts.
func (r *resumer) recount(ctx context.Context, lease *cluster.Lease, p rawPrompt, before resume.Response, limited bool) tokenCount {
	// After a failover somebody is watching the stream, but a paused job is in no hurry.
	patience := r.g.cfg().Stall.Floor
	if r.isPaused {
		patience = r.g.cfg().Resume.Wait
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	read := func(body rawjson.Pieces, err error) (c resume.Counted) {
		var reply []byte
		if err == nil {
			reply, err = r.fetch(ctx, lease, r.derived(dialect.GenerateRoute, body), maxCountReply, -1)
		}
		if err == nil {
			c, err = resume.ReadCount(reply)
		}
		if err != nil {
			r.g.deps.Log.Debug(
				"cannot count tokens; counting each stream chunk as one token", "id", r.x.id, "node", lease.Name(), "why", err,
			)
		}
		return c
	}
	begun := resume.ToCount(before)
	promptOnly := begun
	promptOnly.Text = ""
	earlier := r.x.progress.restored.Load()
	first := read(resume.RawBody(promptOnly, p.plain, p.facts))
	count := tokenCount{prompt: first.Tokens, cached: first.Cached, took: first.Took}
	if restored := r.x.progress.restored.Load(); restored != earlier {
		count.restored = restored
	}

	// Two counts of a truncated prompt do not differ by the text that was added.
	if limited && count.prompt > 0 && r.truncatedTo == 0 {
		second := read(p.continued(begun))
		count.response = max(second.Tokens-count.prompt, 0)
		count.took += second.Took
	}
	return count
}

// addTo adds the count's prefill to the outcome of the continuation, which found those tokens in the cache. Otherwise the scheduler would
// learn that the node's prefill takes no time.
func (c tokenCount) addTo(o *cluster.Outcome) {
	o.Restored = cmp.Or(o.Restored, c.restored)
	if c.prompt > 0 {
		o.CachedTokens, o.Prefill, o.Total = c.cached, o.Prefill+c.took, o.Total+c.took
	}
}

// usage returns the counts of the whole response. pieces is how many records the client had before the continuation.
func (c tokenCount) usage(pieces int, rest cluster.Outcome) dialect.Usage {
	u := dialect.Usage{Load: rest.Load, Prefill: rest.Prefill, Eval: rest.Eval, Total: rest.Total}
	if c.prompt == 0 {
		u.Prompt, u.Output = resume.Count(pieces, rest.PromptTokens, rest.OutputTokens)
		return u
	}
	// A tokenizer may join two tokens when it reads them again, but each record had at least one.
	u.Prompt, u.Output = c.prompt, max(pieces, rest.PromptTokens-c.prompt)+rest.OutputTokens
	return u
}

// durations are those of the attempts before the present one. An engine reports its own only at the end, so the gateway has measured them.
type durations struct {
	began         time.Time
	load, prefill time.Duration // before a job's first token; what it repeats after a pause counts only in the total
	eval          time.Duration
}

// add adds an attempt that has ended early.
func (d *durations) add(a *attempt, between gaps) {
	if d.began.IsZero() {
		d.began = a.sent
	}
	// The first token has taken about as long as each of the others.
	d.eval += a.lastToken - a.firstToken + between.mean()

	// After a failover, the load and the prefill are the new node's own.
	if d.prefill > 0 || a.pauser == nil {
		return
	}

	d.load = a.loading
	if d.load == 0 && !a.lease.Why.Loaded { // the engine has loaded the model within the request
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
