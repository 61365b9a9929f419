package local

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// LoadTimeout is how long an engine may take to load a model.
const LoadTimeout = 10 * time.Minute

// ownCall is a call that the node itself makes.
type ownCall struct {
	model    string
	options  string // see residency.Choice
	hasTools bool   // the model is loaded for a request with tools
	// keepsToolsWindow says that the model has the least window for tools. A load without them could get a smaller one.
	keepsToolsWindow bool
	// forCluster makes a model that it loads the cluster's. Other calls may reload one of the owner's models, which must remain the owner's.
	forCluster bool
	isAdmitted bool // it carries out a residency.Load
}

// callLike returns a call that loads a model with the options of a loaded one, and for the same owner.
func (e *Engines) callLike(l cluster.Loaded) ownCall {
	runner := e.status(keyIn(e.main(), l))
	return ownCall{
		model:            l.Name,
		options:          runner.ChoiceForLoad().Options,
		keepsToolsWindow: l.ContextLength == smallWindow,
		forCluster:       runner.IsClusters,
	}
}

// object returns the body to which the call's other fields are added.
func (own ownCall) object() rawjson.Value {
	return rawjson.With([]byte(cmp.Or(own.options, "{}")), field("stream", "false")).Bytes()
}

// Load has the main engine load a model and keep it for a time: for ever if that is negative, and as usual if it is 0.
// A model that is loaded keeps its context window.
func (e *Engines) Load(ctx context.Context, model string, keepAlive time.Duration) error {
	// An earlier load whose connection broke may have succeeded.
	e.refresh(ctx)

	// A runner that was loaded for another model with the same weights has that one's window.
	key := cluster.CanonicalModel(model)
	tokens := 0
	if _, isLoaded := e.main().LoadedModel(key); isLoaded {
		tokens = windowToKeep(e.main(), key)
	}

	// A client's load may still be running, and this call would then replace its runner.
	own := ownCall{model: model, forCluster: true}
	held, _ := e.main().Model(key)
	if runner := e.status(keyOf(held)); runner.Calls > 0 && !runner.IsCurrent {
		tokens = runner.NumCtx
		own.options = runner.Options
	}
	return e.load(ctx, own, tokens, keepAlive)
}

// Unload has the main engine unload a model.
func (e *Engines) Unload(ctx context.Context, model string) error {
	return e.sendOwn(ctx, dialect.GenerateRoute, ownCall{model: model}, field("keep_alive", "0"))
}

// Reload has the main engine unload a model and load it again, for as long as it would have stayed.
func (e *Engines) Reload(ctx context.Context, l cluster.Loaded) error {
	keepAlive := KeepAliveOf(l, time.Now())
	if keepAlive == 0 {
		// No more than Ollama's default is left. The model gets that rest, but at least a minute.
		keepAlive = max(time.Until(l.ExpiresAt), time.Minute)
	}
	return e.reload(ctx, ownCall{model: l.Name}, keepAlive)
}

// reload keeps a window that a client has named. Any other is Ollama's to choose again, because the old one may no longer fit.
func (e *Engines) reload(ctx context.Context, own ownCall, keepAlive time.Duration) error {
	held, _ := e.main().Model(cluster.CanonicalModel(own.model))
	tokens := e.status(keyOf(held)).NumCtx
	if err := e.Unload(ctx, own.model); err != nil {
		return err
	}

	err := e.load(ctx, own, tokens, keepAlive)
	if err != nil && keepAlive < 0 {
		e.tell(residency.PinLost{Key: keyOf(held)})
	}
	return err
}

func (e *Engines) main() cluster.Target { return e.deps.View().SelfNode().Main() }

// load loads a model with a window of so many tokens, or with the one that Ollama chooses if that is 0.
func (e *Engines) load(ctx context.Context, own ownCall, tokens int, keepAlive time.Duration) error {
	fields := append(keepAliveField(keepAlive), optionsField(own.object().Get("options"), tokens)...)
	if own.hasTools || own.keepsToolsWindow {
		// Ollama refuses this for a model that cannot call tools, which is then loaded without them.
		if e.sendOwn(ctx, dialect.ChatRoute, own, append(fields, anyTool)...) == nil {
			return nil
		}
	}

	err := e.sendOwn(ctx, dialect.GenerateRoute, own, fields...)
	if err == nil || ctx.Err() != nil {
		return err
	}

	// An embedding model refuses /api/generate, but an empty embedding request loads any model. Either error may name the cause.
	embedErr := e.sendOwn(ctx, dialect.EmbedRoute, own, append(fields, field("input", "[]"))...)
	if embedErr != nil {
		return fmt.Errorf("%w; second attempt: %w", err, embedErr)
	}
	return nil
}

// sendOwn sends a call without a prompt.
func (e *Engines) sendOwn(ctx context.Context, route string, own ownCall, fields ...rawjson.Field) error {
	_, err := e.askOwn(ctx, route, own, fields...)
	return err
}

// maxOwnResponse is the number of bytes that askOwn reads.
const maxOwnResponse = 32 << 10

// askOwn sends a call of the node itself, and returns the response's body.
func (e *Engines) askOwn(ctx context.Context, route string, own ownCall, fields ...rawjson.Field) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, LoadTimeout)
	defer cancel()

	body := rawjson.With(own.object(), append(fields, modelField(own.model))...)
	read, err := dialect.ReadRequest(route, body.Bytes())
	if err != nil {
		return nil, err
	}

	r := &cluster.Request{Path: route, Model: own.model, Infers: true, NumCtx: read.NumCtx}
	r.DefaultContext = !read.Has(dialect.OwnContext)
	// With the request in its context, a load of a model that is split across nodes reaches that model's own engine. An unload goes
	// without it, because only the main engine unloads.
	if !read.Has(dialect.NoKeepAlive) {
		ctx = cluster.WithRequest(ctx, r)
	}

	out := post(ctx, &url.URL{Scheme: "http", Path: route}, http.Header{}, body)
	call := Call{HTTP: out, Request: r, Fields: &read, Body: body, own: true, forCluster: own.forCluster, isAdmitted: own.isAdmitted}
	resp, _, err := e.Send(e.main(), call)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(io.LimitReader(resp.Body, maxOwnResponse))
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the engine returned status %d: %s", resp.StatusCode, dialect.ErrorMessage(resp.StatusCode, text))
	}
	return text, err
}
