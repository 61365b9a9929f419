package local

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Ollama keeps a model's process, its runner, for as long as the last request with a keep_alive has asked, and a reload forgets that.
// So when the node reloads a model with another context window, it sends the old keep-alive again. No route tells the server's
// default, OLLAMA_KEEP_ALIVE, but a load without keep_alive shows it.

const (
	forever time.Duration = -1
	// defaultKeepAlive is that of an Ollama without settings.
	defaultKeepAlive = 5 * time.Minute
	// A model whose expiry is further away than keptForever is taken to have an unlimited keep-alive.
	keptForever = 30 * cluster.PerDay
)

// serverKeepAlive is OLLAMA_KEEP_ALIVE.
type serverKeepAlive struct {
	lasts  time.Duration
	seenAt time.Time // zero while it is unknown
}

// isKnown reports whether the value can be trusted. A keep-alive of 0 is trusted only for a while, because a model that another
// program has evicted looks the same.
func (k serverKeepAlive) isKnown(now time.Time) bool {
	return !k.seenAt.IsZero() && (k.lasts != 0 || now.Sub(k.seenAt) < forgetsAfter)
}

// isPinned reports whether somebody has asked to keep a model loaded. A server-wide keep-alive pins nothing.
func (e *Engines) isPinned(l cluster.Loaded, now time.Time) bool {
	return keepAliveAt(l, now) == forever && e.keepAlive.lasts != forever
}

// keepAliveAt returns a model's keep-alive, given the time of its last response. The node learns of that time with a delay, so the
// result is rounded.
func keepAliveAt(l cluster.Loaded, responded time.Time) time.Duration {
	switch lasts := l.ExpiresAt.Sub(responded); {
	case lasts > keptForever:
		return forever
	case lasts < viewLag:
		// The model is unloaded as soon as it is idle.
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

// ownKeepAlive returns the keep-alive that a model would lose with a reload, or 0 if it has the server's. An unlimited one is always
// returned, because a pin that arrived during a load looks like the server's keep-alive. The caller holds the lock.
func (e *Engines) ownKeepAlive(t cluster.Target, l cluster.Loaded, now time.Time) time.Duration {
	last := e.lastUse(t, l, now)
	usual := e.usualKeepAlive()
	lasts := keepAliveAt(l, last.at)
	if lasts == forever {
		return forever
	}

	// If the model was loaded before the node started, a shorter time may just be what is left of the server's keep-alive.
	mayBeRestOfUsual := last.loadedAtStart && lasts < usual
	if lasts == usual || mayBeRestOfUsual {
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

// renewsKeepAlive reports whether the call sets a keep_alive other than 0.
func (c *Call) renewsKeepAlive() bool {
	return c.setsKeepAlive() && !c.Fields.Has(dialect.NoKeepAlive)
}

// sendKeepAliveOnce removes the keep_alive of a resumed job if the runner has got it before the pause. Since then, a reload may have
// begun to wait inside Ollama, and a keep_alive would make it wait for ever (ollama/ollama#17408). The caller holds the lock.
func (v *visit) sendKeepAliveOnce(reloads bool) {
	const maxRemembered = 16
	m := v.model
	if _, isLoaded := m.loadedIn(v.target); !isLoaded || reloads {
		m.keptAliveBy = nil
	}
	if !v.renewsKeepAlive() {
		return
	}

	isEarlierCall := func(c keepAliveCall) bool { return c.id == v.Request.ID && c.number != v.number }
	if v.Detour == cluster.ResumesJob && slices.ContainsFunc(m.keptAliveBy, isEarlierCall) {
		v.dropKeepAlive()
		return
	}

	m.keptAliveBy = append(m.keptAliveBy, keepAliveCall{v.Request.ID, v.number})
	if excess := len(m.keptAliveBy) - maxRemembered; excess > 0 {
		m.keptAliveBy = m.keptAliveBy[excess:]
	}
}

func (c *Call) dropKeepAlive() {
	c.setFields(field("keep_alive", "null"))
	c.Fields = c.Fields.Without(dialect.OwnKeepAlive | dialect.NoKeepAlive)
}

func (c *Call) setFields(fields ...rawjson.Field) {
	c.Body = rawjson.With(c.object(), fields...)
	c.HTTP = post(c.HTTP.Context(), c.HTTP.URL, c.HTTP.Header.Clone(), c.Body)
}

// keepAliveCall is a call that has set its runner's keep-alive.
type keepAliveCall struct {
	id     string // the ID of the client's request, which stays the same across a pause
	number int    // the call's number in the order of arrival
}

// refreshIfNotLoaded reads the engine's lists again before a call that will load its model. The owner may have loaded that model a
// moment ago, or pinned one that a larger window would evict.
func (v *visit) refreshIfNotLoaded() {
	held, listed := v.target.Model(v.Request.Key())
	_, loaded := loadedIn(v.target, keyOf(held))
	inMainOllama := listed && v.target.IsMain() && v.target.Engine.Can().Stores
	runsHere := inMainOllama && held.Spread == "" && held.RemoteHost() == ""
	if !runsHere || v.SpeedProbe || v.unloads() {
		return
	}

	if !loaded || v.mayMissAnEviction() {
		v.refresh()
	}
}

// mayMissAnEviction reports whether a call has just ended whose model the list does not show. Then the list may be older than that load.
func (v *visit) mayMissAnEviction() bool {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()

	for key, c := range v.e.ownerships {
		if c.calls > 0 || time.Since(c.endedAt) > viewLag {
			continue
		}
		if _, isListed := loadedIn(v.target, key); !isListed {
			return true
		}
	}
	return false
}

// staysUnloaded reports whether the engine would unload the model after each request that prepares the call. The caller holds the
// lock.
func (v *visit) staysUnloaded(now time.Time) bool {
	loaded, _ := v.model.loadedIn(v.target)
	isKept := v.renewsKeepAlive() || v.keepAlive != 0 || keepAliveAt(loaded, now) != 0
	return v.e.keepAlive.isKnown(now) && v.e.keepAlive.lasts == 0 && !isKept
}

// carryKeepAlive adds a separate load to the plan if the prompt itself may reload the model with a smaller window. That load passes the
// model's keep-alive on, which the prompt would lose. The caller holds the lock.
func (v *visit) carryKeepAlive(plan *window.Plan) {
	m := v.model
	sendsPrompt := !plan.Load && !plan.Refuse
	promptReloads := plan.NumCtx == 0 && m.Loaded > 0 && plan.Tokens != m.Loaded
	// If the client asks for the other window, Ollama alone would lose the keep-alive too.
	clientReloads := v.need.NumCtx > 0 && !v.prompted
	losesKeepAlive := promptReloads && !clientReloads && m.keepAlive != 0
	if !sendsPrompt || !losesKeepAlive || v.carriedKeepAlive {
		return
	}

	v.carriedKeepAlive = true
	plan.Load = true
	if plan.Tokens == 0 {
		plan.Why = window.ShowsDefault
	}
}

// knowsKeepAlive reports whether the server's keep-alive is known. An unlimited one counts as unknown, so that each load checks it
// again: while the node believes in it, no model is protected as pinned.
func (v *visit) knowsKeepAlive() bool {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	return v.e.keepAlive.isKnown(time.Now()) && v.e.keepAlive.lasts != forever
}

// learnKeepAlive learns the server's keep-alive from a request without keep_alive, if that request has loaded the model. before is
// the engine's state before the request.
func (v *visit) learnKeepAlive(before cluster.Target) {
	v.refresh()
	v.e.mu.Lock()
	defer v.e.mu.Unlock()

	was, wasLoaded := v.model.loadedIn(before)
	loaded, listed := v.model.loadedIn(v.target)
	wasAlreadyLoaded := wasLoaded && was.ContextLength == loaded.ContextLength
	if wasAlreadyLoaded {
		return
	}

	// Another call may have set the keep-alive, or have evicted the model.
	othersInterfered := v.sharedRunner || (!listed && v.e.deps.Busy() > 1)
	if othersInterfered || v.ctx.Err() != nil {
		return
	}

	// A model that is gone at once suggests a keep-alive of 0. But the setting changes only with a restart. So if Ollama has kept a model
	// since then, another program's request must have evicted this one.
	now := time.Now()
	lasts := keepAliveAt(loaded, now)
	if lasts == 0 && v.e.keepAlive.lasts != 0 {
		return
	}

	v.e.keepAlive = serverKeepAlive{lasts: lasts, seenAt: now}
	v.unloadsAtOnce = v.unloadsAtOnce && lasts == 0

	// The keep-alive that the call meant to carry over may turn out to be only what was left of the server's.
	wasRestOfServers := v.isRemainder && v.keepAlive > 0 && v.keepAlive < v.e.keepAlive.lasts
	if wasRestOfServers {
		v.keepAlive = 0
	}
}
