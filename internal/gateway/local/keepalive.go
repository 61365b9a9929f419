package local

import (
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file reads and edits a call's keep_alive. It also learns the server's default, OLLAMA_KEEP_ALIVE, which only a load without
// keep_alive shows.

// DefaultKeepAlive is that of an Ollama without settings.
const DefaultKeepAlive = residency.DefaultKeepAlive

// keepAliveLeft returns the time until a model expires, as a keep-alive of package residency.
func keepAliveLeft(l cluster.Loaded) time.Duration { return residency.Rounded(time.Until(l.ExpiresAt)) }

// KeepAliveOf returns what is left of a model's keep-alive: negative for ever, and 0 if that is no more than Ollama's default.
func KeepAliveOf(l cluster.Loaded, now time.Time) time.Duration {
	switch left := l.ExpiresAt.Sub(now); {
	case residency.Rounded(left) == residency.Forever:
		return -1
	case left > residency.DefaultKeepAlive:
		return left
	}
	return 0
}

// setsKeepAlive reports whether the call has a keep_alive that its route reads.
func (c *Call) setsKeepAlive() bool {
	return c.Fields.Has(dialect.OwnKeepAlive) && dialect.RouteAt(c.Request.Path).Has(dialect.KeepAlive)
}

// keepAlive returns the value for residency.Call.KeepAlive. An invalid keep_alive counts as none, and is left for the engine to refuse.
func (v *visit) keepAlive() time.Duration {
	// A model that is split across nodes has an engine of its own.
	if !v.setsKeepAlive() || v.Fields.KeepAlive < 0 || v.held.Spread != "" {
		return 0
	}
	return cmp.Or(v.Fields.KeepAlive, residency.AtOnce)
}

func (c *Call) dropKeepAlive() {
	c.setFields(field("keep_alive", "null"))
	c.Fields = c.Fields.Without(dialect.OwnKeepAlive | dialect.NoKeepAlive)
}

func (c *Call) setFields(fields ...rawjson.Field) {
	c.Body = rawjson.With(c.object(), fields...)
	c.HTTP = post(c.HTTP.Context(), c.HTTP.URL, c.HTTP.Header.Clone(), c.Body)
}

// keepAliveFields returns the keep_alive for a request that loads the call's model. That is the call's own, or else the one that the
// model is yet to get. Only a new runner gets it, because any other may be busy.
func (v *visit) keepAliveFields() []rawjson.Field {
	if v.keepAlive() > 0 {
		return []rawjson.Field{field("keep_alive", string(v.object().Get("keep_alive")))}
	}
	if !v.round.StartsRunner {
		return nil
	}
	return keepAliveField(v.e.status(v.call.Key).PendingKeepAlive)
}

// staysUnloaded reports whether the engine would unload the model after each request that prepares the call. The caller holds the
// lock.
func (v *visit) staysUnloaded(runner residency.Status) bool {
	loaded, _ := v.model.loadedIn(v.target)
	return v.e.unloadsAtOnce(v.keepAlive(), runner, loaded)
}

// unloadsAtOnce reports whether Ollama runs with OLLAMA_KEEP_ALIVE=0, and neither a call's keep-alive nor an earlier one keeps the
// model. The caller holds the lock.
func (e *Engines) unloadsAtOnce(keepAlive time.Duration, runner residency.Status, loaded cluster.Loaded) bool {
	isKept := max(keepAlive, runner.PendingKeepAlive, keepAliveLeft(loaded)) > 0
	return e.state.ServerKeepAlive() == residency.AtOnce && !isKept
}

// knowsKeepAlive reports whether the server's keep-alive is known. An unlimited one counts as unknown, so that each load checks it
// again: while the node believes in it, no model is protected as pinned.
func (v *visit) knowsKeepAlive() bool {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	keepAlive := v.e.state.ServerKeepAlive()
	return keepAlive != 0 && keepAlive != residency.Forever
}

// learnKeepAlive learns the server's keep-alive from a request without keep_alive, if that request has loaded the model. before is
// the engine's state before the request.
func (v *visit) learnKeepAlive(before cluster.Target) {
	if !v.round.StartsRunner || !v.refresh() {
		return
	}

	was, wasLoaded := v.model.loadedIn(before)
	loaded, _ := v.model.loadedIn(v.target)
	wasAlreadyLoaded := wasLoaded && was.ContextLength == loaded.ContextLength
	if !wasAlreadyLoaded {
		v.e.tell(residency.KeepAliveSeen{KeepAlive: keepAliveLeft(loaded)})
	}
}
