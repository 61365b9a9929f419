package local

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A model is used when an engine responds to a client's request for it, or when its expiry shows another program's request. The node's
// own loads, speed probes and self-tests do not count.

// useResolution is how much later a use must be to replace the recorded one. Each change is saved, and sent to all nodes.
const useResolution = time.Minute

// LastUsed returns when each model was last used on this node, the latest first. The caller must not change the list.
func (e *Engines) LastUsed() []cluster.Use {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.lastUsed
}

// ResumeLastUsed takes the result of LastUsed from before a restart.
func (e *Engines) ResumeLastUsed(uses []cluster.Use) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lastUsed = uses[:min(len(uses), cluster.MaxUses)]
}

// noteUse records a use of the call's model, once the engine has begun a successful response.
func (v *visit) noteUse() {
	if v.own || v.SpeedProbe || v.SelfTest {
		return
	}
	_, listed := v.target.Model(v.Request.Key())
	if !listed || v.unloads() || v.target.IsFallback() {
		return
	}

	v.e.mu.Lock()
	changed := v.e.recordUse(v.Request.Key(), time.Now())
	v.e.mu.Unlock()
	if changed {
		v.e.deps.Changed()
	}
}

// recordUse moves a model to the front of lastUsed, and reports whether the list has changed. It builds a new list, because Views
// hold the old one. The caller holds the lock.
func (e *Engines) recordUse(model string, now time.Time) (changed bool) {
	isSame := func(u cluster.Use) bool { return u.Name == model }
	if i := slices.IndexFunc(e.lastUsed, isSame); i >= 0 && now.Sub(e.lastUsed[i].At).Abs() < useResolution {
		return false
	}

	others := slices.DeleteFunc(slices.Clone(e.lastUsed), isSame)
	uses := slices.Insert(others, 0, cluster.Use{Name: model, At: now.UTC().Truncate(time.Second)})
	e.lastUsed = uses[:min(len(uses), cluster.MaxUses)]
	return true
}
