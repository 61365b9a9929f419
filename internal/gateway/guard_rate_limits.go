package gateway

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// spent is the cost of a request. It counts the one response that the client received or abandoned, however many nodes generated it.
type spent struct {
	prompt, output atomic.Int64 // tokens
	bytes          atomic.Int64 // of the prompt, for an estimate
	worked         atomic.Bool  // an engine has answered, or had the request when the client left
	open           bool         // Ledger.Begin has succeeded, and Ledger.End must follow
	ledger         Ledger
}

// set records the tokens of the response. 0 means that no engine reported them.
func (s *spent) set(prompt, output int) {
	// An engine may report nonsense.
	s.prompt.Store(int64(max(0, prompt)))
	s.output.Store(int64(max(0, output)))
}

// total returns the cost of the request. If no engine has counted the prompt's tokens, they are estimated from its length.
func (s *spent) total(took time.Duration) cluster.Spent {
	prompt := s.prompt.Load()
	if prompt == 0 && s.worked.Load() {
		prompt = s.bytes.Load() / dialect.BytesPerToken
	}
	return cluster.Spent{PromptTokens: prompt, OutputTokens: s.output.Load(), Took: took}
}

// countRequest asks the Ledger to admit a request, and tells the client what is left of its quota. It returns false if it has sent a
// refusal. Call it after the body was read: only then does net/http notice that a client has left.
func (g *Gateway) countRequest(x *exchange) bool {
	if g.deps.Ledger == nil {
		return true
	}

	x.spent.ledger = g.ledgerFor(x)
	quota, err := x.spent.ledger.Begin(x.ctx, cluster.CallerOf(x.r.Context()), clientHost(x.r))
	x.spent.open = err == nil
	setQuotaHeaders(x.w.Header(), quota)
	if err != nil {
		g.fail(x, err)
	}
	return x.spent.open
}

// ledgerFor returns the Ledger of a request. A client that has lost its entry node resumes a response with further prompts, whose
// X-Request-Id is the same up to a "#". These prompts get the Ledger of that response.
func (g *Gateway) ledgerFor(x *exchange) Ledger {
	_, generates := dialect.FormOf(x.r.URL.Path)
	if !generates || g.deps.ResponseLedger == nil || x.r.Header.Get("X-Request-Id") == "" {
		return g.deps.Ledger
	}
	name, _, _ := strings.Cut(x.id, "#")
	return g.deps.ResponseLedger(name)
}

// checkLimits returns how long the caller's rate limits hold back an admitted request, or a *cluster.LimitError.
func (g *Gateway) checkLimits(x *exchange) (time.Duration, error) {
	if !x.spent.open {
		return 0, nil
	}

	wait, err := x.spent.ledger.Check(cluster.CallerOf(x.r.Context()), clientHost(x.r))
	if limited, found := errors.AsType[*cluster.LimitError](err); found {
		setQuotaHeaders(x.w.Header(), limited.Quota)
	}
	return wait, err
}

// bookUsage gives the cost of a request to the Ledger, once. Call it before the response's slot is free, so that the next request in the
// queue is checked against it.
func (g *Gateway) bookUsage(x *exchange) {
	if !x.spent.open {
		return
	}
	x.spent.open = false

	spent := x.plausibleCost(x.spent.total(time.Since(x.began)))
	model := ""
	if x.spent.worked.Load() || spent.SentToFallback {
		model, _ = g.deps.View().Lookup(cluster.HideKeys(x.model))
	}
	x.spent.ledger.End(cluster.CallerOf(x.r.Context()), clientHost(x.r), model, spent)
}

// setQuotaHeaders tells the client what is left of its quota, if it has one.
func setQuotaHeaders(h http.Header, q cluster.Quota) {
	if q.Limit.Of == "" {
		return
	}
	h.Set("X-RateLimit-Limit", strconv.FormatInt(q.Limit.Count, 10))
	h.Set("X-RateLimit-Remaining", strconv.FormatInt(max(0, q.Remaining), 10))
	h.Set("X-RateLimit-Reset", strconv.FormatInt(inSeconds(q.Reset), 10))
}

// inSeconds rounds up, because a client that comes back a moment too early is refused again.
func inSeconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }
