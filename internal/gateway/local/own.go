package local

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

const (
	// LoadTimeout is how long an engine may take to load a model.
	LoadTimeout = 10 * time.Minute
	maxEvicted  = 16
)

// Load has the main engine load a model and keep it for a time: for ever if that is negative, and as usual if it is 0.
// A model that is loaded keeps its context window.
func (e *Engines) Load(ctx context.Context, model string, keepAlive time.Duration) error {
	e.deps.Refresh(ctx, e.main()) // a load whose connection broke may have succeeded
	loaded, _ := e.main().LoadedModel(cluster.CanonicalModel(model))
	end := e.beginCall(e.main(), cluster.CanonicalModel(model), true, false)
	defer end(false)
	return e.load(ctx, model, loaded.ContextLength, keepAlive)
}

// Unload has the main engine unload a model.
func (e *Engines) Unload(ctx context.Context, model string) error {
	return e.sendOwn(ctx, dialect.GenerateRoute, model, field("keep_alive", "0"))
}

// Reload has the main engine unload a model and load it again, with the same window and for as long as it would have stayed.
func (e *Engines) Reload(ctx context.Context, l cluster.Loaded) error {
	keepAlive := cmp.Or(KeepAliveOf(l, time.Now()), max(time.Until(l.ExpiresAt), time.Minute))
	if err := e.Unload(ctx, l.Name); err != nil {
		return err
	}
	return e.load(ctx, l.Name, l.ContextLength, keepAlive)
}

func (e *Engines) main() cluster.Target { return e.deps.View().SelfNode().Main() }

func (e *Engines) load(ctx context.Context, model string, tokens int, keepAlive time.Duration) error {
	fields := keepAliveField(keepAlive)
	if held, _ := e.main().Model(cluster.CanonicalModel(model)); tokens != held.Context {
		fields = append(fields, optionsField(nil, tokens)...)
	}
	err := e.sendOwn(ctx, dialect.GenerateRoute, model, fields...)
	if err != nil && ctx.Err() == nil { // a model for embeddings does not generate
		err = e.sendOwn(ctx, dialect.EmbedRoute, model, append(fields, field("input", "[]"))...)
	}
	return err
}

// sendOwn sends a call without a prompt.
func (e *Engines) sendOwn(ctx context.Context, route, model string, fields ...rawjson.Field) error {
	ctx, cancel := context.WithTimeout(ctx, LoadTimeout)
	defer cancel()
	body := bodyFor(model, fields...)
	read, err := dialect.ReadRequest(route, body.Bytes())
	if err != nil {
		return err
	}
	r := &cluster.Request{Path: route, Model: model, Infers: true, NumCtx: read.NumCtx}
	r.DefaultContext = !read.Has(dialect.OwnContext)
	if !read.Has(dialect.NoKeepAlive) { // a split model is loaded into an engine of its own, but only the main one unloads
		ctx = cluster.WithRequest(ctx, r)
	}
	out := post(ctx, &url.URL{Scheme: "http", Path: route}, http.Header{}, body)
	resp, _, err := e.Send(e.main(), Call{HTTP: out, Request: r, Fields: &read, Body: body, own: true})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxError))
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the engine returned status %d: %s", resp.StatusCode, dialect.ErrorMessage(resp.StatusCode, text))
	}
	return err
}

// evicted is a model that a large window may have cost its place.
type evicted struct {
	cluster.Loaded
	// shrinks says that the large window was its own. It returns with its default, if that fits beside the other models.
	shrinks bool
}

// noteEvictions records which of the neighbors a load has evicted. The caller holds the lock.
func (v *visit) noteEvictions(plan window.Plan, neighbors []cluster.Loaded, began time.Time) {
	for _, l := range neighbors {
		_, stays := v.to.LoadedModel(cluster.CanonicalModel(l.Name))
		held, _ := v.to.Model(cluster.CanonicalModel(l.Name))
		m := v.e.models[held.Digest]
		stopped := m != nil && m.stoppedAt.After(began)
		if !stays && !stopped && time.Now().Before(l.ExpiresAt) {
			v.evicted = slices.Insert(v.evicted, 0, evicted{Loaded: l})
			v.missed(plan, window.Evicted, "it evicted "+l.Name)
		}
	}
}

// notePinnedWindows comes before a call that may load its model, and so evict a pinned one whose window has grown. The caller
// holds the lock.
func (v *visit) notePinnedWindows() {
	if _, loaded := v.to.LoadedModel(v.Request.Key()); loaded || !v.to.IsMain() || v.unloads() {
		return
	}
	for _, l := range v.to.Loaded {
		held, _ := v.to.Model(cluster.CanonicalModel(l.Name))
		if m := v.e.models[held.Digest]; m != nil && m.grown > 0 && isPinned(l, time.Now()) {
			v.evicted = append(v.evicted, evicted{Loaded: l, shrinks: true})
		}
	}
}

func (e *Engines) reloadLater(models []evicted) {
	for _, m := range models {
		select {
		case e.evicted <- m:
		default: // it is loaded with its next request
		}
	}
}

// Run loads the models again that a large window has evicted, until ctx ends.
func (e *Engines) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-e.evicted:
			if err := e.bringBack(ctx, m); err != nil && ctx.Err() == nil {
				e.deps.Log.Warn("cannot load a model again that a large context window has evicted", "model", m.Name, "err", err)
			}
		}
	}
}

func (e *Engines) bringBack(ctx context.Context, l evicted) error {
	e.deps.Refresh(ctx, e.main())
	t, now := e.main(), time.Now()
	held, listed := t.Model(cluster.CanonicalModel(l.Name))
	if !listed || !t.Serves() {
		return nil
	}
	e.mu.Lock()
	m := e.modelOf(held)
	facts := e.factsOf(m, t, held, now)
	_, loaded := m.loadedIn(t)
	mayShrink := m.grown > 0 && facts.FitsBeside() // an unload has reset grown
	e.mu.Unlock()
	switch {
	case loaded, l.shrinks && !mayShrink:
		return nil
	case l.shrinks:
		l.ContextLength = 0
	}
	return e.load(ctx, l.Name, l.ContextLength, KeepAliveOf(l.Loaded, now))
}
