package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// continuation is the rest of a response, from another engine.
type continuation struct {
	*attempt // nil if only the closing records are missing; the method is Finish then
	method   resume.Method
	count    tokenCount
	seam     resume.Seam
	parse    resume.Parser               // nil if the engine's records can be taken as they are
	format   *resume.Format              // which the whole text must have; nil if there is none, or vet has checked it
	tools    map[string]dialect.ToolName // that a translation has renamed

	// contextOf asks the engine for the context of a response with this text, and returns nil if there is none. It may be nil itself.
	contextOf func(text string) []byte
}

// onlyEnd returns the continuation of a response that lacks only its closing records.
func onlyEnd() *continuation { return &continuation{method: resume.Finish} }

// drop ends a continuation that nobody needs.
func (c *continuation) drop() {
	if c.attempt != nil {
		c.outcome.Result = cluster.Abandoned
		c.close()
	}
}

// resumer asks engines to resume a response. It has a copy of the transcript, so a hedge can use it while the stream goes on.
type resumer struct {
	g   *Gateway
	x   *exchange
	req *request
	transcript
	hidden  hiddenErrors
	refused *atomic.Uint32 // the stream's

	isBackground bool   // see resume.Response.Background
	isPaused     bool   // see resume.Response.Paused
	mayStartOver bool   // the client has nothing yet
	onLoaded     func() // is called when the engine has rendered a prompt, for which it loads the model; may be nil

	neededWindow int // the context window that holds the prompt and the response
	truncatedTo  int // the smaller window to which the present engine has truncated the prompt, or 0
}

// resumer returns a resumer for what the client has now. The stream only appends to the text, so both can share it.
func (s *stream) resumer() *resumer {
	return &resumer{
		g: s.g, x: s.x, req: s.req, transcript: s.without(s.half), hidden: s.hidden, refused: s.refused,
		isBackground: s.isBackground, mayStartOver: s.sink.buffers(),
	}
}

// digest returns what a resuming engine's model must have in common with the first engine's.
func (s *stream) digest() string { return modelDigest(s.first, s.req.Key()) }

// modelDigest returns the digest that an engine's model shares with its other replicas.
func modelDigest(t cluster.Target, canonical string) string {
	m, _ := t.Model(canonical)
	return m.Kin()
}

const (
	defaultRest      = 2048 // tokens of a continuation, if the client set no limit
	minBytesPerToken = 2
)

// takeoverClaim returns the claim for a successor. That needs as much context as the first engine had, or less if the prompt and
// the response surely fit.
func (s *stream) takeoverClaim() *cluster.Claim {
	c := *s.claim
	window := s.firstWindow()
	if c.NumCtx > 0 {
		window = min(window, c.NumCtx)
	}
	prompt := max((c.PromptBytes+c.ImageBytes)/minBytesPerToken, c.Exceeds)
	c.MinContext = min(window, prompt+cmp.Or(c.MaxTokens, s.pieces+defaultRest))
	c.Purpose, c.Pinned, c.Digest = cluster.ForTakeover, true, s.digest()
	c.Refusable = false
	c.Pauser, c.YieldsUntil = nil, time.Time{}
	c.PromptBytes += len(s.text)
	return &c
}

// firstWindow returns the first engine's context window, or 0. The View forgets it when that engine crashes or unloads the model.
func (s *stream) firstWindow() int { return max(s.window, s.g.contextOn(s.first, &s.req.Request)) }

// continueOn asks a leased engine to resume the response. The continuation ends when ctx does.
func (r *resumer) continueOn(ctx context.Context, granted grant, h hedging) (*continuation, *failure) {
	if by := r.x.served; by != nil {
		granted.Target = by.behind(granted.Target, r.req.Model)
	}
	memory := loan{of: &r.g.bodies}
	defer memory.giveBack()

	r.neededWindow = granted.claim.MinContext
	r.truncatedTo = 0
	plan, err := r.plan(ctx, granted.Lease, &memory)
	if err == nil && r.truncatedTo > 0 && granted.ID() != granted.claim.PausedOn {
		err = errSmallWindow
	}
	if err != nil {
		granted.giveBack()
		return nil, failedAt(granted.Target, err)
	}
	next := plan.next
	if next.method == resume.Finish {
		granted.giveBack()
		return next, nil
	}
	claim := *granted.claim // for a hedge of this request, which any engine with the model and the route may serve
	claim.Path, claim.Instead = plan.req.Path, plan.req.Instead
	var failed *failure
	next.attempt, failed = r.g.start(ctx, r.x, plan.req, grant{Lease: granted.Lease, claim: &claim}, h)
	switch {
	case next.attempt == nil:
		return nil, failed
	case !next.isStream:
		return nil, r.rejected(next, failed)
	case next.method == resume.Replay:
		return next, nil
	}
	if err := r.vet(next, plan.before, plan.facts); err != nil {
		return nil, r.unfit(ctx, next, err)
	}
	return next, nil
}

// resumePlan is how one engine will resume a response.
type resumePlan struct {
	before resume.Response
	facts  resume.Facts
	next   *continuation // without its attempt
	req    *request      // nil for the method Finish
}

// plan chooses the method for an engine, and makes its request.
func (r *resumer) plan(ctx context.Context, lease *cluster.Lease, memory *loan) (p resumePlan, err error) {
	p.facts, err = r.facts(ctx, lease)
	if err != nil {
		return p, err
	}
	p.next = new(continuation)
	p.before, p.next.tools, err = r.responseFor(lease.Target, memory)
	if err != nil {
		return p, err
	}
	p.req, err = r.descend(ctx, lease, p.next, p.before, p.facts)
	return p, err
}

// unfit closes a continuation that vet has refused with an error.
func (r *resumer) unfit(ctx context.Context, next *continuation, err error) *failure {
	defer next.close()
	next.outcome.Result = cluster.Abandoned
	failed := failedAt(next.target, err)
	switch {
	case failed.kind == failover.BadOutput:
	case next.hidesError(err) && r.hidden.wouldRepeat(r.req, &r.transcript):
		failed.kind, failed.err = failover.BadOutput, errHidden
	case failed.kind == failover.MethodFailed || next.n >= maxRecord:
		failed.kind = failover.MethodFailed
		r.refused.Or(uint32(next.method.Set()))
	case ctx.Err() == nil:
		next.outcome.Result = cluster.Failed
	}
	return failed
}

// rejected closes a non-streaming response, and returns its failure. judged is the failure that start returned, or nil.
func (r *resumer) rejected(next *continuation, judged *failure) *failure {
	defer next.close()
	if judged != nil && is[modelError](judged.err) {
		return failedAt(next.target, judged.err)
	}
	status, text := next.resp.StatusCode, string(next.head(200))
	if status == http.StatusInsufficientStorage {
		text = gjson.GetBytes(next.bytes(), "error").String()
	}
	kind := kindOfRejection(status, next.method == resume.Replay)
	if kind == failover.MethodFailed {
		r.refused.Or(uint32(next.method.Set()))
	}
	err := fmt.Errorf("returned status %d: %s", status, text)
	return &failure{kind: kind, err: err, target: next.target, retryAfter: retryAfter(next.resp.Header)}
}
