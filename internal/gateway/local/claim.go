package local

import (
	"maps"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Ollama does not tell who has loaded a model. But it moves the model's expiry whenever the model becomes idle. So an expiry that
// moves without a call of this node shows that another program has used the model. In doubt, a model is the owner's.

const (
	// expiryLag is how long after a response the View may take to show the model's new expiry.
	expiryLag = 3 * time.Second
	// ownerPause is how long a model of the cluster stays loaded after another program has prompted it. Ollama alone would keep it
	// that long too.
	ownerPause = defaultKeepAlive
)

// ClusterLoad is a model that the cluster has loaded. The node keeps it across a restart.
type ClusterLoad struct {
	ExpiresAt  time.Time     `json:"expires_at"`           // as last seen
	KeepAlive  time.Duration `json:"keep_alive"`           // as the cluster's calls have left it; 0 while that is unknown
	PromptedAt time.Time     `json:"prompted_at,omitzero"` // when another program last used the model
}

// claim tracks whether the cluster or the machine's owner has loaded a runner. Engines.mu guards it.
type claim struct {
	ClusterLoad
	ours         bool      // the cluster has loaded the model
	calls        int       // the node's running calls for it
	endedAt      time.Time // when the last call ended
	unloadedAt   time.Time // when a call unloaded it; the engine may list the model a little longer
	setKeepAlive bool      // a call has set the keep-alive since the claim was last settled
	// ignoresUnload says that the runner's version was replaced, and that the engine does not find it by its name.
	ignoresUnload bool
}

// isSettled reports whether the node's own calls can no longer explain a change of the model's expiry.
func (c *claim) isSettled(now time.Time) bool { return c.calls == 0 && now.Sub(c.endedAt) > expiryLag }

// isOwners reports whether the machine's owner may have loaded the model, or is using it.
func (c *claim) isOwners(now time.Time) bool { return !c.ours || now.Sub(c.PromptedAt) < ownerPause }

// follow updates the claim from the model's entry in /api/ps. A program that gives the model another keep-alive makes it the
// owner's. usual is the server's keep-alive, to which any reload returns.
func (c *claim) follow(l cluster.Loaded, usual time.Duration, now time.Time) {
	lasts := keepAliveAt(l, now)
	expiryMoved := !l.ExpiresAt.Equal(c.ExpiresAt)
	switch {
	case expiryMoved && c.isSettled(now): // another program has used the model
		wasLoaded := !c.ExpiresAt.IsZero()
		c.ours = c.ours && wasLoaded && lasts == c.KeepAlive
		c.PromptedAt = now
	case expiryMoved: // probably by a call of the node, unless the keep-alive has grown without one asking for that
		isLonger := c.KeepAlive > 0 && (lasts == forever || lasts > max(c.KeepAlive, usual))
		c.ours = c.ours && (c.setKeepAlive || !isLonger)
		c.KeepAlive = lasts
	}
	c.ExpiresAt = l.ExpiresAt
}

// claimOf returns the claim on a runner, by keyOf. The caller holds the lock.
func (e *Engines) claimOf(key string) *claim {
	if e.claims[key] == nil {
		e.claims[key] = &claim{}
	}
	return e.claims[key]
}

// followClaims reads the engine's list of loaded models. The caller holds the lock.
func (e *Engines) followClaims(t cluster.Target, now time.Time) {
	if t.Engine.Condition != cluster.EngineReady {
		return
	}
	for _, l := range t.Loaded {
		c := e.claimOf(keyIn(t, l))
		before, had := e.beforeRestart.Loads[l.Name]
		unusedSinceRestart := had && c.ExpiresAt.IsZero() && before.ExpiresAt.Equal(l.ExpiresAt)
		if unusedSinceRestart {
			c.ClusterLoad = before
			c.ours = true
		}
		c.follow(l, e.usualKeepAlive(), now)
		isLeaving := now.Sub(c.unloadedAt) <= expiryLag || !l.ExpiresAt.After(now)
		if c.PromptedAt.Equal(now) && !isLeaving {
			e.recordUse(cluster.CanonicalModel(l.Name), now)
		}
	}
	maps.DeleteFunc(e.claims, func(key string, c *claim) bool {
		_, loaded := loadedIn(t, key)
		return !loaded && c.isSettled(now)
	})
}

// beginCall counts a call in its model's claim, until endCall. If claims is set and the call loads the model, the model becomes the
// cluster's.
func (e *Engines) beginCall(t cluster.Target, name string, claims, setsKeepAlive bool) *claim {
	held, listed := t.Model(name)
	if !listed || !t.IsMain() || held.RemoteHost() != "" {
		return &claim{calls: 1}
	}
	_, loaded := loadedIn(t, keyOf(held))
	e.mu.Lock()
	defer e.mu.Unlock()
	c := e.claimOf(keyOf(held))
	if c.isSettled(time.Now()) {
		c.setKeepAlive = false
		if claims && !loaded {
			*c = claim{ours: true, ClusterLoad: ClusterLoad{KeepAlive: e.keepAlive.lasts}}
		}
	}
	c.setKeepAlive = c.setKeepAlive || setsKeepAlive
	c.calls++
	return c
}

func (e *Engines) endCall(c *claim, unloaded bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c.calls--
	c.endedAt = time.Now()
	if unloaded {
		*c = claim{calls: c.calls, unloadedAt: c.endedAt}
	}
}

// HoldsOwnersModel reports whether the main engine has a model loaded that its owner may have loaded, or is using.
func (e *Engines) HoldsOwnersModel(t cluster.Target) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range t.Loaded {
		if e.claimOf(keyIn(t, l)).isOwners(time.Now()) {
			return true
		}
	}
	return false
}
