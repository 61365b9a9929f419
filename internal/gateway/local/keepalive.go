package local

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Ollama keeps a runner for as long as the last request with a keep_alive has asked, and a reload forgets that. So the node carries
// it over its own reloads. No route tells the server's default, OLLAMA_KEEP_ALIVE, but a load without keep_alive shows it.

const (
	forever time.Duration = -1
	// defaultKeepAlive is that of an Ollama without settings.
	defaultKeepAlive = 5 * time.Minute
	// keptForever is how far away the expiry of such a model is at least.
	keptForever = 30 * cluster.PerDay
)

// serverKeepAlive is OLLAMA_KEEP_ALIVE.
type serverKeepAlive struct {
	lasts  time.Duration
	seenAt time.Time // zero while it is unknown
}

// isKnown doubts a keep-alive of 0 after a while, because a model that another program has evicted looks the same.
func (k serverKeepAlive) isKnown(now time.Time) bool {
	return !k.seenAt.IsZero() && (k.lasts != 0 || now.Sub(k.seenAt) < forgetsAfter)
}

// isPinned reports whether somebody has asked to keep a model loaded. A server-wide keep-alive pins nothing.
func (e *Engines) isPinned(l cluster.Loaded, now time.Time) bool {
	return keepAliveAt(l, now) == forever && e.keepAlive.lasts != forever
}

// keepAliveAt returns the keep-alive of a model that responded at a time. The node sees that time late, so it rounds.
func keepAliveAt(l cluster.Loaded, responded time.Time) time.Duration {
	switch lasts := l.ExpiresAt.Sub(responded); {
	case lasts > keptForever:
		return forever
	case lasts < viewLag: // it is unloaded as soon as it is idle
		return 0
	case lasts > time.Minute:
		return lasts.Round(time.Minute)
	default:
		return lasts.Round(time.Second)
	}
}

// usualKeepAlive returns the server's keep-alive, or a guess. The caller holds the lock.
func (e *Engines) usualKeepAlive() time.Duration {
	if e.keepAlive.seenAt.IsZero() {
		return defaultKeepAlive
	}
	return e.keepAlive.lasts
}

// ownKeepAlive returns what a model may lose with a reload, or 0 if it has the server's keep-alive. For ever always counts, because
// a pin that came during a load looks like the server's. The caller holds the lock.
func (e *Engines) ownKeepAlive(t cluster.Target, l cluster.Loaded, now time.Time) time.Duration {
	last, usual := e.lastUse(t, l, now), e.usualKeepAlive()
	lasts := keepAliveAt(l, last.at)
	mayBeRestOfUsual := last.wasEarlier && lasts < usual
	switch {
	case lasts == forever:
	case lasts == usual, mayBeRestOfUsual:
		return 0
	}
	return lasts
}

// KeepAliveOf returns what is left of a model's keep-alive: negative for ever, and 0 if that is no more than Ollama's default.
func KeepAliveOf(l cluster.Loaded, now time.Time) time.Duration {
	switch left := l.ExpiresAt.Sub(now); {
	case left > keptForever:
		return forever
	case left > defaultKeepAlive:
		return left
	}
	return 0
}

// setsKeepAlive reports whether the call has a keep_alive that its route reads.
func (c *Call) setsKeepAlive() bool {
	return c.Fields.Has(dialect.OwnKeepAlive) && (c.isNative() || c.Request.Path == dialect.ChatCompletionsRoute)
}

// lookIfCold reads the engine's lists before a call that will load its model. The owner may have loaded that model a moment ago, or
// pinned one that a larger window would evict.
func (v *visit) lookIfCold() {
	held, listed := v.to.Model(v.Request.Key())
	_, loaded := loadedIn(v.to, keyOf(held))
	runsHere := listed && v.to.IsMain() && v.to.Engine.Can().Stores && held.Spread == "" && held.RemoteHost() == ""
	if runsHere && !loaded && !v.SpeedProbe && !v.unloads() {
		v.refresh()
	}
}

// staysUnloaded reports whether the engine would unload the model after each request that prepares the call. The caller holds the lock.
func (v *visit) staysUnloaded(now time.Time) bool {
	loaded, _ := v.model.loadedIn(v.to)
	asksToKeep := v.setsKeepAlive() && !v.Fields.Has(dialect.NoKeepAlive)
	isKept := asksToKeep || v.keepAlive != 0 || keepAliveAt(loaded, now) != 0
	return v.e.keepAlive.isKnown(now) && v.e.keepAlive.lasts == 0 && !isKept
}

// carryKeepAlive has the model loaded first if the prompt itself may reload it with a smaller window, and so lose its keep-alive.
// The caller holds the lock.
func (v *visit) carryKeepAlive(plan *window.Plan) {
	m := v.model
	goesBack := plan.NumCtx == 0 && m.Loaded > 0 && plan.Tokens != m.Loaded
	clientReloads := v.need.NumCtx > 0 && !v.prompted // as it would with Ollama alone
	if plan.Load || plan.Refuse || !goesBack || clientReloads || m.keepAlive == 0 || v.carried {
		return
	}
	v.carried = true
	plan.Load = true
	if plan.Tokens == 0 {
		plan.Why = window.ShowsDefault
	}
}

// knowsKeepAlive has each load confirm a keep-alive of for ever, because no model counts as pinned with it.
func (v *visit) knowsKeepAlive() bool {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	return v.e.keepAlive.isKnown(time.Now()) && v.e.keepAlive.lasts != forever
}

// learnKeepAlive comes after a request without keep_alive. If that has loaded the model, the model has the server's.
func (v *visit) learnKeepAlive(before cluster.Target) {
	v.refresh()
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	was, wasLoaded := v.model.loadedIn(before)
	loaded, listed := v.model.loadedIn(v.to)
	switch {
	case wasLoaded && was.ContextLength == loaded.ContextLength:
	case v.claim.calls > 1: // another call may have set it
	case !listed && v.e.deps.Busy() > 1: // another call may have evicted the model
	case v.ctx.Err() == nil:
		now := time.Now()
		v.e.keepAlive = serverKeepAlive{keepAliveAt(loaded, now), now}
		if v.isRest && v.keepAlive > 0 && v.keepAlive < v.e.keepAlive.lasts {
			v.keepAlive = 0
		}
	}
}
