package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// An Ollama silently truncates a prompt that is longer than its context window. The token count in its response comes late, and may be
// far below the window. So the gateway checks beforehand: it finds out the window, if the scheduler is not sure of it, and then whether
// the prompt exceeds it. A node that chooses context windows does both itself: see fit.go.

const (
	maxRefusal = 4 << 10 // bytes of an engine's error that are searched
	maxPS      = 1 << 20 // bytes of /api/ps
	psTimeout  = 5 * time.Second
	leastKept  = 2 * time.Second // a model that expires sooner is being unloaded
)

// attemptContext is what an attempt has found out about the engine's context window.
type attemptContext struct {
	context     int           // of the engine for this request, in tokens; 0 means unknown
	loading     time.Duration // that the engine took to load the model before it got the prompt
	truncated   bool          // the engine truncates the prompt
	leastTokens int           // a lower bound for the prompt's tokens; 0 if it was not needed
	fit         local.Fit     // if the engine's node has chosen the context window
}

// sendIfItFits sends the request of every attempt. If the engine would truncate the prompt and another one may not, it returns a
// lessContextError instead.
func (g *Gateway) sendIfItFits(ctx context.Context, x *exchange, req *request, a *attempt) (*http.Response, error) {
	_, generates := dialect.FormOf(req.Path)
	if generates && req.origin != fromPeer && local.ChoosesWindows(a.target, req.Key()) {
		return g.fitOnNode(ctx, req, a)
	}
	lease := a.lease.Context
	a.context = lease.Tokens
	if lease.Unsure {
		found, kept, err := g.findContext(ctx, x, req, a)
		if err != nil && !errors.Is(err, errNotShown) {
			return nil, err
		}
		if err == nil && !lease.Found(found, kept, a.excluded) {
			return nil, lessContextError{}
		}
		a.context = cmp.Or(found, a.context)
	}
	a.outcome.MayBeTruncated = req.mayBeTruncatedOn(a.target) && lease.MostTokens >= cmp.Or(a.context, local.LeastWindow)
	if !a.outcome.MayBeTruncated || a.context == 0 {
		return g.sendAttempt(ctx, req, a)
	}
	if a.claim.Exceeds >= a.context { // the scheduler already knows that the prompt is too long
		a.expectTruncation(true)
		return g.sendAttempt(ctx, req, a)
	}
	// Ollama embeds a batch's other texts before it refuses one. That is worth it only if another node has a larger context window.
	refusalIsWasted := req.hasSeveralInputs() && lease.Exceeded(a.context, a.excluded)
	if !a.claim.Refusable || refusalIsWasted {
		a.leastTokens = leastTokens(req.reread().Texts())
		a.expectTruncation(a.leastTokens > a.context)
		if a.truncated && !lease.Exceeded(a.context, a.excluded) {
			return nil, lessContextError{exceeds: a.context}
		}
		return g.sendAttempt(ctx, req, a)
	}
	resp, err := g.sendAttempt(ctx, req.withoutTruncation(), a)
	if err != nil {
		return nil, err
	}
	// Any 400 may be caused by the added field "truncate", so the request is then sent again without it.
	a.expectTruncation(resp.StatusCode >= http.StatusBadRequest && cluster.SaysTooLong(local.Peek(resp)))
	if !a.truncated && resp.StatusCode != http.StatusBadRequest {
		a.outcome.MayBeTruncated = false
		return resp, nil
	}
	_ = resp.Body.Close() // only read from
	if a.truncated && !lease.Exceeded(a.context, a.excluded) {
		return nil, lessContextError{exceeds: a.context}
	}
	a.admitted = true
	return g.sendAttempt(ctx, req, a)
}

// expectTruncation notes whether the engine will truncate the prompt. The client may get its headers during prefill.
func (a *attempt) expectTruncation(truncated bool) {
	a.truncated = truncated
	if truncated {
		a.x.progress.truncating.Store(int64(a.context))
	}
}

// mayBeTruncatedOn tells whether the node's engine would truncate the prompt if it is too long. Engines other than Ollama refuse it
// instead, and so does Ollama's MLX runner.
func (req *request) mayBeTruncatedOn(t cluster.Target) bool {
	if !req.Infers || req.origin != fromClient || req.has(dialect.WrongType|dialect.NoTruncation) || !t.Engine.Can().Truncates {
		return false
	}
	_, generates := dialect.FormOf(req.Path)
	held, _ := t.Model(req.Key())
	return !held.MLX() && (generates || req.Path == "/api/embed" || req.Path == "/v1/embeddings")
}

// withoutTruncation returns the request with a body that an Ollama refuses if the prompt is too long. Only Ollama's own
// routes have that field.
func (req *request) withoutTruncation() *request {
	fields := []rawjson.Field{{Name: "truncate", Value: rawjson.Literal("false")}}
	if req.renamed() {
		fields = append(fields, rawjson.Field{Name: "model", Value: rawjson.Pieces{rawjson.Quote(req.Model)}})
	}
	return req.withBody(rawjson.With(req.text, fields...))
}

// errNotShown says that an engine has not loaded the model, or has not listed the loaded ones. The client's own request gets the reason.
var errNotShown = errors.New("the engine did not report its context window")

// findContext has an Ollama load the model as the request would, and returns the context that it then lists; 0 if it lists none.
// It also returns whether the engine keeps the model loaded.
func (g *Gateway) findContext(ctx context.Context, x *exchange, req *request, a *attempt) (int, bool, error) {
	began := time.Now()
	_, _, err := g.fetch(ctx, x, a.target, req.loading().done(), maxRefusal, -1)
	a.loading = time.Since(began)
	if is[statusError](err) {
		return 0, false, errNotShown
	}
	if err != nil {
		return 0, false, fmt.Errorf("load the model: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, psTimeout)
	defer cancel()
	listing := &request{Request: cluster.Request{Path: "/api/ps"}, route: req.route, origin: fromGateway}
	ps, _, err := g.fetch(ctx, x, a.target, listing, maxPS, -1)
	if err != nil {
		return 0, false, errNotShown
	}
	list, _, _ := rawjson.First(ps) // nil if it is no JSON
	for loaded := range list.Get("models").Elements {
		if cluster.CanonicalModel(gjson.GetBytes(loaded, "name").Str) == req.Key() {
			ends := gjson.GetBytes(loaded, "expires_at").Time()
			return dialect.TokenCount(loaded.Get("context_length")), ends.IsZero() || time.Until(ends) > leastKept, nil
		}
	}
	return 0, false, nil
}

// loading returns a request that has an Ollama load the model as this one would.
func (req *request) loading() *draft {
	path, fields := dialect.GenerateRoute, []rawjson.Field(nil)
	if req.embeds() {
		path = "/api/embed"
	}
	if dialect.DialectOf(req.Path) == dialect.OllamaDialect {
		body := req.reread()
		for _, name := range []string{"options", "shift", "runner"} { // an Ollama loads the model again if these differ
			if value := body.Get(name); value != nil {
				fields = append(fields, rawjson.Field{Name: name, Value: rawjson.Pieces{value}})
			}
		}
	}
	return req.about(path, fields...)
}

// about returns an internal request for the same model on another route.
func (req *request) about(path string, fields ...rawjson.Field) *draft {
	fields = append(fields, rawjson.Field{Name: "model", Value: rawjson.Pieces{rawjson.Quote(req.Model)}})
	own := &draft{request{route: req.route, origin: fromGateway, body: rawjson.With([]byte(`{"stream":false}`), fields...)}}
	own.Path, own.Model, own.Canonical, own.Infers = path, req.Model, req.Key(), true
	own.Runner, own.DefaultContext = req.Runner, req.DefaultContext
	return own
}

// refusesLength tells whether the engine's response refuses the prompt for its length.
func (a *attempt) refusesLength() bool {
	return a.resp.StatusCode >= http.StatusBadRequest && cluster.SaysTooLong(string(a.head(maxRefusal)))
}

// streamRefusesLength tells whether an attempt's error is such a refusal. Some engines begin a stream with it.
func streamRefusesLength(err error) bool {
	said, found := errors.AsType[engineError](err)
	return found && cluster.SaysTooLong(string(said))
}

// contextOn returns the context that a request has on a node now, 0 if that is not known.
func (g *Gateway) contextOn(t cluster.Target, r *cluster.Request) int {
	if now, there := g.deps.View().Target(t.ID()); there {
		t = now
	}
	loaded, _ := t.RunnerOf(r.Key())
	held, _ := t.Model(r.Key())
	return cmp.Or(loaded.ContextLength, held.Context)
}
