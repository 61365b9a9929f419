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
// the prompt exceeds it. A node that chooses context windows does both itself: see context_fit.go.

const (
	maxRefusal   = 4 << 10 // bytes of an engine's error that are searched
	maxPS        = 1 << 20 // bytes of /api/ps
	psTimeout    = 5 * time.Second
	minLoadedFor = 2 * time.Second // a model that expires sooner is being unloaded
)

// attemptWindow is what an attempt has found out about the engine's context window.
type attemptWindow struct {
	window      int           // the engine's context window for this request, in tokens; 0 means unknown
	loading     time.Duration // how long the engine took to load the model before it got the prompt
	truncated   bool          // the engine truncates the prompt
	leastTokens int           // a lower bound for the prompt's tokens; 0 if it was not needed
	fit         local.Fit     // if the engine's node has chosen the context window
}

// sendIfItFits sends the request of every attempt. If the engine would truncate the prompt and another one may not, it returns a
// mayNotFitError instead.
func (g *Gateway) sendIfItFits(ctx context.Context, x *exchange, req *request, a *attempt) (*http.Response, error) {
	_, generates := dialect.FormOf(req.Path)
	if generates && req.origin != fromPeer && local.ChoosesWindows(a.target, req.Key()) {
		return g.fitOnNode(ctx, req, a)
	}

	lease := a.lease.Context
	a.window = lease.Tokens
	if lease.MustFindWindow {
		found, staysLoaded, err := g.findWindow(ctx, x, req, a)
		if err != nil && !errors.Is(err, errWindowUnknown) {
			return nil, err
		}
		if err == nil {
			// The scheduler learns the window, and says whether this engine is still its choice.
			isStillChosen := lease.Check.Found(found, staysLoaded, a.excluded)
			if !isStillChosen {
				return nil, mayNotFitError{}
			}
		}
		a.window = cmp.Or(found, a.window)
	}

	a.outcome.MayBeTruncated = req.mayBeTruncatedOn(a.target) && lease.MostTokens >= cmp.Or(a.window, local.LeastWindow)
	if !a.outcome.MayBeTruncated || a.window == 0 {
		return g.sendAttempt(ctx, req, a)
	}
	// An earlier attempt may have found the prompt too long. The scheduler has then chosen this engine in spite of that.
	isKnownTooLong := a.claim.TooSmallWindow >= a.window
	if isKnownTooLong {
		a.expectTruncation(true)
		return g.sendAttempt(ctx, req, a)
	}

	// Ollama can be told to refuse a long prompt instead of truncating it. But it embeds a batch's other texts before it refuses one,
	// which is worth it only if another node has a larger context window.
	refusalIsWasted := req.hasSeveralInputs() && a.staysIfTooLong()
	if a.claim.Refusable && !refusalIsWasted {
		return g.sendRefusable(ctx, req, a)
	}

	// Without the engine's help, only a lower bound for the prompt's tokens is known.
	a.leastTokens = leastTokens(req.reread().Texts())
	a.expectTruncation(a.leastTokens > a.window)
	if a.truncated && !a.staysIfTooLong() {
		return nil, mayNotFitError{exceeds: a.window}
	}
	return g.sendAttempt(ctx, req, a)
}

// staysIfTooLong tells the scheduler that the prompt exceeds the engine's context window, and reports whether it should stay there anyway.
func (a *attempt) staysIfTooLong() bool { return a.lease.Context.Check.Exceeded(a.window, a.excluded) }

// sendRefusable sends a prompt so that Ollama refuses it if it is too long. If Ollama does, and no other engine has more room, the prompt
// is sent again to be truncated.
func (g *Gateway) sendRefusable(ctx context.Context, req *request, a *attempt) (*http.Response, error) {
	resp, err := g.sendAttempt(ctx, req.withoutTruncation(), a)
	if err != nil {
		return nil, err
	}

	isTooLong := resp.StatusCode >= http.StatusBadRequest && cluster.SaysTooLong(local.Peek(resp))
	a.expectTruncation(isTooLong)

	// Any other 400 may be caused by the added field "truncate", so the request is then sent again without it too.
	mustResend := isTooLong || resp.StatusCode == http.StatusBadRequest
	if !mustResend {
		a.outcome.MayBeTruncated = false
		return resp, nil
	}

	_ = resp.Body.Close()
	if isTooLong && !a.staysIfTooLong() {
		return nil, mayNotFitError{exceeds: a.window}
	}

	// The request has had its turn, so the node must not refuse it now for lack of a slot.
	a.admitted = true
	return g.sendAttempt(ctx, req, a)
}

// expectTruncation notes whether the engine will truncate the prompt. It publishes that at once, because a keep-alive may send the
// client its headers while the engine still processes the prompt.
func (a *attempt) expectTruncation(truncated bool) {
	a.truncated = truncated
	if truncated {
		a.x.progress.truncating.Store(int64(a.window))
	}
}

// mayBeTruncatedOn reports whether the node's engine would truncate the prompt if it is too long. Engines other than Ollama refuse it
// instead, and so does Ollama's MLX runner.
func (req *request) mayBeTruncatedOn(t cluster.Target) bool {
	isClientPrompt := req.Infers && req.origin == fromClient
	if !isClientPrompt || req.has(dialect.WrongType|dialect.NoTruncation) || !t.Engine.Can().Truncates {
		return false
	}

	_, generates := dialect.FormOf(req.Path)
	routeTruncates := generates || req.Path == dialect.EmbedRoute || req.Path == dialect.EmbeddingsRoute
	model, _ := t.Model(req.Key())
	return routeTruncates && !model.MLX()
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

// errWindowUnknown says that an engine has not loaded the model, or has not listed the loaded ones. The client's request is sent anyway, so
// that the client gets the engine's own error.
var errWindowUnknown = errors.New("the engine did not report its context window")

// findWindow has an Ollama load the model as the request would, and returns the context window that /api/ps then lists, or 0.
// It also returns whether the engine keeps the model loaded.
func (g *Gateway) findWindow(ctx context.Context, x *exchange, req *request, a *attempt) (int, bool, error) {
	began := time.Now()
	_, _, err := g.fetch(ctx, x, a.target, req.loadRequest().done(), maxRefusal, unknownLength)
	a.loading = time.Since(began)
	if is[statusError](err) {
		return 0, false, errWindowUnknown
	}
	if err != nil {
		return 0, false, fmt.Errorf("load the model: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, psTimeout)
	defer cancel()
	listing := &request{Path: "/api/ps", route: req.route, origin: fromGateway}
	ps, _, err := g.fetch(ctx, x, a.target, listing, maxPS, unknownLength)
	if err != nil {
		return 0, false, errWindowUnknown
	}

	// Invalid JSON counts as an empty list.
	list, _, _ := rawjson.First(ps)
	for loaded := range list.Get("models").Elements {
		if cluster.CanonicalModel(gjson.GetBytes(loaded, "name").Str) == req.Key() {
			expiresAt := gjson.GetBytes(loaded, "expires_at").Time()
			staysLoaded := expiresAt.IsZero() || time.Until(expiresAt) > minLoadedFor
			return dialect.TokenCount(loaded.Get("context_length")), staysLoaded, nil
		}
	}
	return 0, false, nil
}

// loadRequest returns a request that has an Ollama load the model as this one would.
func (req *request) loadRequest() *draft {
	path := dialect.GenerateRoute
	if req.embeds() {
		path = "/api/embed"
	}

	// These fields are copied because an Ollama loads the model again if they differ.
	var fields []rawjson.Field
	if dialect.DialectOf(req.Path) == dialect.OllamaDialect {
		body := req.reread()
		for _, name := range []string{"options", "shift", "runner"} {
			if value := body.Get(name); value != nil {
				fields = append(fields, rawjson.Field{Name: name, Value: rawjson.Pieces{value}})
			}
		}
	}
	return req.internalRequest(path, fields...)
}

// internalRequest returns an internal request for the same model on another route.
func (req *request) internalRequest(path string, fields ...rawjson.Field) *draft {
	fields = append(fields, rawjson.Field{Name: "model", Value: rawjson.Pieces{rawjson.Quote(req.Model)}})
	body := rawjson.With([]byte(`{"stream":false}`), fields...)

	d := &draft{request{route: req.route, origin: fromGateway, body: body}}
	d.Path = path
	d.Model = req.Model
	d.Canonical = req.Key()
	d.Infers = true
	d.Runner = req.Runner
	d.DefaultContext = req.DefaultContext
	return d
}

// refusesLength reports whether the engine's response refuses the prompt for its length.
func (a *attempt) refusesLength() bool {
	return a.resp.StatusCode >= http.StatusBadRequest && cluster.SaysTooLong(string(a.head(maxRefusal)))
}

// streamRefusesLength reports whether an error in a stream refuses the prompt for its length. Some engines begin a stream with that.
func streamRefusesLength(err error) bool {
	said, found := errors.AsType[engineError](err)
	return found && cluster.SaysTooLong(string(said))
}

// windowOn returns the context window that a request has on an engine now, or 0 if that is not known.
func (g *Gateway) windowOn(t cluster.Target, r *cluster.Request) int {
	if current, found := g.deps.View().Target(t.ID()); found {
		t = current
	}
	loaded, _ := t.RunnerOf(r.Key())
	held, _ := t.Model(r.Key())
	return cmp.Or(loaded.ContextLength, held.Context)
}
