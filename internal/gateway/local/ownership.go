package local

import (
	"maps"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The cluster shares an Ollama with the machine's owner, and must be able to tell its own loaded models from the owner's. This file tracks
// that for each runner, which is the process that runs a loaded model.
//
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
	ExpiresAt  time.Time      `json:"expires_at"`             // as last seen
	KeepAlive  time.Duration  `json:"keep_alive"`             // as the cluster's calls have left it; 0 while that is unknown
	PromptedAt time.Time      `json:"prompted_at,omitzero"`   // when another program last used the model
	OnlyUsedBy cluster.NodeID `json:"only_used_by,omitempty"` // see cluster.Loaded
}

// ownership tracks whether the cluster or the machine's owner has loaded a runner. Engines.mu guards it.
type ownership struct {
	ClusterLoad
	sharing
	ours         bool      // the cluster has loaded the model
	calls        int       // the node's running calls for it
	endedAt      time.Time // when the last call ended
	unloadedAt   time.Time // when a call unloaded it; the engine may list the model a little longer
	setKeepAlive bool      // a call has set the keep-alive since isSettled was last true
	// ignoresUnload says that the runner's version was replaced, and that the engine does not find it by its name.
	ignoresUnload bool
}

// isSettled reports whether the node's own calls can no longer explain a change of the model's expiry.
func (o *ownership) isSettled(now time.Time) bool {
	return o.calls == 0 && now.Sub(o.endedAt) > expiryLag
}

// isOwners reports whether the machine's owner may have loaded the model, or is using it.
func (o *ownership) isOwners(now time.Time) bool {
	return !o.ours || now.Sub(o.PromptedAt) < ownerPause
}

// follow updates the ownership from the model's entry in /api/ps. A program that gives the model another keep-alive makes it the
// owner's. usual is the server's default keep-alive, to which any reload returns.
func (o *ownership) follow(l cluster.Loaded, usual time.Duration, now time.Time) {
	keepAlive := keepAliveAt(l, now)
	expiryMoved := !l.ExpiresAt.Equal(o.ExpiresAt)

	switch {
	case expiryMoved && o.isSettled(now):
		// Another program has used the model.
		wasLoaded := !o.ExpiresAt.IsZero()
		if !wasLoaded || keepAlive != o.KeepAlive {
			o.ours = false
		}
		o.PromptedAt = now
		o.noteUser("")
	case expiryMoved:
		// A call of the node has probably moved the expiry, unless the keep-alive has grown although no call has asked for that.
		hasGrown := o.KeepAlive > 0 && (keepAlive == forever || keepAlive > max(o.KeepAlive, usual))
		if hasGrown && !o.setKeepAlive {
			o.ours = false
			o.noteUser("")
		}
		if o.asked > 0 && l.ExpiresAt.Sub(now)-viewLag > max(o.asked, usual) {
			o.noteUser("")
		}
		o.KeepAlive = keepAlive
	}

	o.ExpiresAt = l.ExpiresAt
}

// ownershipOf returns the ownership of the runner with this key, and creates it if necessary. The caller holds the lock.
func (e *Engines) ownershipOf(key string) *ownership {
	if e.ownerships[key] == nil {
		e.ownerships[key] = &ownership{}
	}
	return e.ownerships[key]
}

// followOwnerships updates all ownerships from the engine's list of loaded models. The caller holds the lock.
func (e *Engines) followOwnerships(t cluster.Target, now time.Time) {
	if t.Engine.Condition != cluster.EngineReady {
		return
	}

	for _, l := range t.Loaded {
		o := e.ownershipOf(keyIn(t, l))

		// A model that the cluster loaded before the node's restart is still the cluster's if nobody has used it since.
		before, had := e.beforeRestart.Loads[l.Name]
		unusedSinceRestart := had && o.ExpiresAt.IsZero() && before.ExpiresAt.Equal(l.ExpiresAt)
		if unusedSinceRestart {
			o.ClusterLoad = before
			o.ours = true
		}

		o.follow(l, e.usualKeepAlive(), now)

		// An unload moves the expiry too, but does not count as a use.
		usedByOtherProgram := o.PromptedAt.Equal(now)
		isUnloading := now.Sub(o.unloadedAt) <= expiryLag || !l.ExpiresAt.After(now)
		if usedByOtherProgram && !isUnloading {
			e.recordUse(cluster.CanonicalModel(l.Name), now)
		}
	}

	maps.DeleteFunc(e.ownerships, func(key string, o *ownership) bool {
		_, loaded := loadedIn(t, key)
		return !loaded && o.isSettled(now)
	})
}

// beginCall counts a call as running for its model, until endCall. If takesOwnership is set and the call loads the model, the model
// becomes the cluster's.
func (e *Engines) beginCall(t cluster.Target, name string, takesOwnership, setsKeepAlive bool) *ownership {
	// Only models that run in the main engine are tracked. Any other call gets a record that is not stored.
	held, listed := t.Model(name)
	if !listed || !t.IsMain() || held.RemoteHost() != "" {
		return &ownership{calls: 1}
	}
	_, loaded := loadedIn(t, keyOf(held))

	e.mu.Lock()
	defer e.mu.Unlock()
	o := e.ownershipOf(keyOf(held))
	if o.isSettled(time.Now()) {
		o.setKeepAlive = false
		if takesOwnership && !loaded {
			*o = ownership{ours: true, ClusterLoad: ClusterLoad{KeepAlive: e.keepAlive.lasts}}
			o.isUnused = true
		}
	}

	o.setKeepAlive = o.setKeepAlive || setsKeepAlive
	o.calls++
	return o
}

// noteOwnersCall makes the model the owner's if a reserved node serves a client of Ollama's port. The node would otherwise unload it after
// each response.
func (v *visit) noteOwnersCall() {
	if v.target.Node.Unavailable == "" || !cluster.CallerOf(v.ctx).OnOllamaPort {
		return
	}

	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.ownership.ours = false
}

// endCall ends a call of beginCall. If the call has unloaded the model, the model is no longer the cluster's.
func (e *Engines) endCall(o *ownership, unloaded bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	o.calls--
	o.endedAt = time.Now()
	if unloaded {
		*o = ownership{calls: o.calls, unloadedAt: o.endedAt, ClusterLoad: ClusterLoad{OnlyUsedBy: o.OnlyUsedBy}}
	}
}

// HoldsOwnersModel reports whether the main engine has a model loaded that its owner may have loaded, or is using.
func (e *Engines) HoldsOwnersModel(t cluster.Target) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range t.Loaded {
		if e.ownershipOf(keyIn(t, l)).isOwners(time.Now()) {
			return true
		}
	}
	return false
}
