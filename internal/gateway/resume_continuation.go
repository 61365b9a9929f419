package gateway

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// continuation is the rest of an interrupted response, from another engine. Its method says how that engine was asked: most methods give
// it the text so far, while Replay has it generate the response again.
type continuation struct {
	*attempt // nil if only the closing records are missing; the method is Finish then
	method   resume.Method
	variant  string // the digest of the engine's model, if that is another variant than the stream's
	count    tokenCount
	seam     resume.Seam                 // joins the new text to the client's
	parse    resume.Parser               // nil if the engine's records can be taken as they are
	format   *resume.Format              // the JSON format that the whole text must have; nil if there is none, or vet has checked it
	tools    map[string]dialect.ToolName // the tools that a translation has renamed

	// context is the field "context" of /api/generate once it is known, or nil. A response with needsContext must not end without one.
	context      []byte
	needsContext bool

	// countPrompt asks an engine for the number of tokens in the client's prompt, and returns 0 if it does not tell.
	countPrompt func(*cluster.Lease) int
	// measure asks the engine for the counts and the context of a response with this text. Only the methods Raw and Probe set it.
	measure func(text string) (_ tokenCount, context []byte)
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

// resumer asks engines to resume a response. It has its own copy of the transcript, which is the response so far, so a second engine can
// be asked while the first one goes on.
type resumer struct {
	g   *Gateway
	x   *exchange
	req *request
	transcript
	hidden  hiddenErrors   // the times that an Ollama has ended the response without a reason
	refused *atomic.Uint32 // the resume.Methods that have failed; shared with the stream

	refusedByVariant *atomic.Uint32 // takes the place of refused if the engine has another variant

	isBackground bool   // the request has low priority, and may be paused
	isPaused     bool   // the response was interrupted by such a pause
	mayStartOver bool   // the client has nothing yet
	onLoaded     func() // is called when the engine has rendered a prompt, for which it loads the model; may be nil

	detour cluster.Detour // of its side requests

	neededWindow int // in a smaller context window, the present engine must confirm the whole prompt
	truncatedTo  int // the smaller window to which the present engine has truncated the prompt, or 0
}

// resumer returns a resumer for what the client has now. The stream only appends to the text, so both can share it.
func (s *stream) resumer() *resumer {
	return &resumer{
		g:            s.g,
		x:            s.x,
		req:          s.req,
		transcript:   s.without(s.half),
		hidden:       s.hidden,
		refused:      s.refused,
		isBackground: s.isBackground,
		mayStartOver: s.sink.buffers(),

		refusedByVariant: s.refusedByVariant,
	}
}

// digest returns what a resuming engine's model must have in common with the present one's.
func (s *stream) digest() string { return cmp.Or(s.variant, modelDigest(s.firstEngine, s.req.Key())) }

// modelDigest returns the digest that an engine's model shares with its other replicas.
func modelDigest(t cluster.Target, canonical string) string {
	m, _ := t.Model(canonical)
	return m.Kin()
}

const (
	defaultRest      = 2048 // tokens of a continuation, if the client set no limit
	minBytesPerToken = 2
)

// takeoverClaim returns what to ask of the scheduler for an engine that resumes the stream.
func (s *stream) takeoverClaim() *cluster.Claim {
	c := *s.claim

	// An engine that cannot confirm a whole prompt needs as large a context window as the first one had, or less if the prompt and the
	// response surely fit.
	window := s.firstWindow()
	if c.NumCtx > 0 {
		window = min(window, c.NumCtx)
	}
	knownTooSmall := c.TooSmallWindow
	promptTokens := max((c.PromptBytes+c.ImageBytes)/minBytesPerToken, knownTooSmall)
	responseTokens := cmp.Or(c.MaxTokens, s.tokens+defaultRest)
	c.MinContext = min(window, promptTokens+responseTokens)

	// If the first window is unknown, no other one counts as equally large.
	c.FirstWindow = cmp.Or(window, math.MaxInt)

	c.Purpose = cluster.ForTakeover
	c.Pinned = true
	c.Digest = s.digest()
	c.Pauser = nil
	c.YieldsUntil = time.Time{}
	c.PromptBytes += len(s.text)
	return &c
}

// firstWindow returns the first engine's context window, or 0. The stream remembers it, because the View learns it only from a
// heartbeat, and forgets it when that engine crashes or unloads the model.
func (s *stream) firstWindow() int { return max(s.window, s.g.windowOn(s.firstEngine, &s.req.Request)) }

// continueOn asks a leased engine to resume the response. The continuation ends when ctx does.
func (r *resumer) continueOn(ctx context.Context, granted grant, h hedging) (*continuation, *failure) {
	// `ollamamax connect` leases an entry node, but the method must suit the engine behind it.
	if by := r.x.served; by != nil {
		granted.Target = by.behind(granted.Target, r.req.Model)
	}
	if granted.isVariant() {
		r.refused = r.refusedByVariant
	}
	memory := reservation{budget: &r.g.bodies}
	defer memory.release()

	r.neededWindow = neededWindow(granted.claim, granted.Target)
	r.truncatedTo = 0
	plan, err := r.plan(ctx, granted.Lease, &memory)
	// A truncated prompt is accepted only on the engine where a background job was paused.
	if err == nil && r.truncatedTo > 0 && granted.ID() != granted.claim.PausedOn {
		err = errSmallWindow
	}
	if err == nil {
		err = r.checkVariant(granted, plan.next.method)
	}
	if err != nil {
		granted.release()
		return nil, failedAt(granted.Target, err)
	}

	next := plan.next
	if next.method == resume.Finish {
		granted.release()
		return next, nil
	}

	// A hedge of this request may go to any engine that has the same variant and the planned route.
	claim := *granted.claim
	claim.AnyVariant = false
	if granted.isVariant() {
		next.variant = modelDigest(granted.Target, claim.Key())
		claim.Digest = next.variant
	}
	claim.Path = plan.req.Path
	claim.Translations = plan.req.Translations

	var failed *failure
	next.attempt, failed = r.g.start(ctx, r.x, plan.req, grant{Lease: granted.Lease, claim: &claim}, h)
	switch {
	case next.attempt == nil:
		return nil, failed
	case !next.isStream:
		return nil, r.closeRejected(next, failed)
	case next.method == resume.Replay && r.truncatesOtherwise(next.window) && r.mustRepeatOutput():
		next.drop()
		return nil, failedAt(next.target, errOtherTruncation)
	case next.method == resume.Replay:
		return next, nil
	}

	// The new text is checked before the client gets any of it.
	if err := r.vet(next, plan.before, plan.facts); err != nil {
		return nil, r.closeUnfit(ctx, next, err)
	}
	return next, nil
}

const errOtherTruncation = refusedError(
	"its context window truncates the prompt differently, so it would not generate the same response again",
)

// truncatesOtherwise reports whether the prompt was truncated, and an engine with this context window would keep another part of it.
func (r *resumer) truncatesOtherwise(window int) bool {
	before := int(r.x.progress.truncated.Load())
	return before > 0 && window > 0 && window != before
}

// mustRepeatOutput reports whether a regenerated response has to begin with output that the client already has.
func (r *resumer) mustRepeatOutput() bool {
	keepsThinking := len(r.thinking) > 0 && r.g.cfg().Resume.Thinking != thinkingRestart
	hasOutput := keepsThinking || len(trimmed(r.text)) > 0 || r.calls.hasWhole()
	return hasOutput && !r.mayStartOver
}

// resumePlan is how one engine will resume a response.
type resumePlan struct {
	before resume.Response // the response so far
	facts  resume.Facts    // about the engine and its model
	next   *continuation   // without its attempt
	req    *request        // nil for the method Finish
}

// plan chooses the method for an engine, and makes its request.
func (r *resumer) plan(ctx context.Context, lease *cluster.Lease, memory *reservation) (p resumePlan, err error) {
	p.facts, err = r.facts(ctx, lease)
	if err != nil {
		return p, err
	}

	p.next = new(continuation)
	p.before, p.next.tools, err = r.responseFor(lease.Target, memory)
	if err != nil {
		return p, err
	}

	p.req, err = r.chooseMethod(ctx, lease, p.next, p.before, p.facts)
	return p, err
}

// closeUnfit closes a continuation that vet has refused with err, and returns its failure.
func (r *resumer) closeUnfit(ctx context.Context, next *continuation, err error) *failure {
	defer next.close()
	next.outcome.Result = cluster.Abandoned
	failed := failedAt(next.target, err)
	if failed.kind == failover.BadOutput {
		return failed
	}

	switch {
	case next.hidesError(err) && r.hidden.wouldRepeat(r.req, &r.transcript):
		// Ollama has ended the response without a reason for the second time, so the model's output is the cause.
		failed.kind = failover.BadOutput
		failed.err = errHidden
	case failed.kind == failover.MethodFailed || next.n >= maxRecord:
		failed.kind = failover.MethodFailed
		r.refused.Or(uint32(next.method.Set()))
	case ctx.Err() == nil:
		next.outcome.Result = cluster.Failed
	}
	return failed
}

// closeRejected closes a continuation whose response is not a stream, and returns its failure. failed is what Gateway.start
// returned, or nil.
func (r *resumer) closeRejected(next *continuation, failed *failure) *failure {
	defer next.close()
	if failed != nil && is[modelError](failed.err) {
		return failedAt(next.target, failed.err)
	}

	status := next.resp.StatusCode
	text := string(next.head(maxExcerpt))
	if status == http.StatusInsufficientStorage {
		text = gjson.GetBytes(next.bytes(), "error").String()
	}

	kind := kindOfRejection(status, next.method == resume.Replay)
	if kind == failover.MethodFailed {
		r.refused.Or(uint32(next.method.Set()))
	}
	err := fmt.Errorf("returned status %d: %s", status, text)
	isBusy := status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests
	return &failure{kind: kind, err: err, target: next.target, retryAfter: retryAfter(next.resp.Header), isBusy: isBusy}
}
