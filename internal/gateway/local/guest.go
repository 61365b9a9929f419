package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// A guest is a request that another node has received on Ollama's port. With Ollama alone, it would never have come to this machine. So
// unless only that node's guests have used a model since its load:
//
//   - A guest's unload is ignored, and its keep_alive is dropped if that is shorter than the model's.
//   - A keep-alive that is lost because a guest has reloaded the model is set again once the model is idle. It is not sent along with
//     the request, because most routes of /v1 ignore it, and because it can deadlock a busy Ollama (see order.go).

// ErrShared says that a guest's unload was not sent to the engine.
var ErrShared = errors.New("other clients have used the model")

// sharing is the part of a runner's ownership that decides what guests may do.
type sharing struct {
	isUnused bool          // the cluster has loaded the model, and no client has used it yet
	asked    time.Duration // the last call's keep_alive, which /api/ps shows only once the model is idle
	pin      *loss         // the keep-alive that guests have found, until checkPin has seen it again
	checkAt  time.Time     // when checkPin is due
	// mayReload says that a guest may have reloaded the model since the last check, even if its window is the same.
	mayReload bool
}

// noteUser records a use by a node's guest, or with "" by anybody else.
func (o *ownership) noteUser(guest cluster.NodeID) {
	if o.isUnused {
		o.OnlyUsedBy = guest
	} else if o.OnlyUsedBy != guest {
		o.OnlyUsedBy = ""
	}
	o.isUnused = false
}

// DescribeGuests writes into the node's entry whose guests may unload each model. A preload counts as another use.
func (e *Engines) DescribeGuests(self *cluster.Node, desired map[string]cluster.Desired) {
	self.GuardsPins = self.Engine.Can().Truncates
	if !self.GuardsPins {
		return
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	for i, l := range self.Loaded {
		o := e.ownershipOf(keyIn(self.Main(), l))
		name := cluster.CanonicalModel(l.Name)
		if desired[name].Preload || slices.Contains(self.Preload, name) {
			o.noteUser("")
		}
		self.Loaded[i].OnlyUsedBy = o.OnlyUsedBy
	}
}

// unloadsSharedModel reports whether a guest only unloads a model, and may not. The entry node has checked that in an older View.
func (v *visit) unloadsSharedModel() bool {
	if !v.unloads() {
		return false
	}

	v.refresh()
	loaded, _ := v.target.RunnerOf(v.Request.Key())
	return loaded.OnlyUsedBy != v.Guest
}

// refreshForGuest reads the engine's lists again if a guest could undo a pin that another program has made a moment ago.
func (v *visit) refreshForGuest() {
	if v.Guest == "" || v.unloads() {
		return
	}

	loaded, isLoaded := v.target.RunnerOf(v.Request.Key())
	if isLoaded && (v.Fields.KeepsLessThan(dialect.Forever) || v.asksForReload(loaded)) {
		v.refresh()
	}
}

// asksForReload reports whether the client has chosen another window, or options for which Ollama may reload the model.
func (c *Call) asksForReload(l cluster.Loaded) bool {
	return c.Request.Runner != 0 || (c.Request.NumCtx > 0 && c.Request.NumCtx != l.ContextLength)
}

// shareModel records who uses the call's model, and keeps a guest from shortening the keep-alive of others.
func (v *visit) shareModel() {
	if v.SpeedProbe || (v.own && !v.setsKeepAlive()) {
		return
	}

	v.e.mu.Lock()
	o := v.ownership
	o.noteUser(v.Guest)
	isBound := v.Guest != "" && v.Guest != o.OnlyUsedBy
	shortens := false
	if isBound {
		v.notePin()
		shortens = v.Fields.KeepsLessThan(v.presentKeepAlive())
	}

	if v.setsKeepAlive() && !shortens && v.Fields.KeepAlive >= 0 {
		o.asked = v.Fields.KeepAlive
		if !isBound {
			o.pin = nil
		}
	}
	v.e.mu.Unlock()

	if shortens {
		v.dropKeepAlive()
	}
}

// notePin remembers a keep-alive that the model would lose with a reload. The caller holds the lock.
func (v *visit) notePin() {
	o := v.ownership
	if loaded, isLoaded := v.target.RunnerOf(v.Request.Key()); isLoaded {
		found := v.e.lossOf(v.target, loaded, lostToOther)
		isLongest := o.pin == nil || found.ExpiresAt.After(o.pin.ExpiresAt)
		if found.keepAlive != 0 && isLongest {
			o.pin = &found
		}

		hasOtherOptions := found.options != nil || cluster.CanonicalModel(loaded.Name) != v.Request.Key()
		// Ollama does not show the options of a direct request.
		hasUnknownOptions := o.PromptedAt.After(o.endedAt)
		if hasOtherOptions || hasUnknownOptions || v.asksForReload(loaded) {
			o.mayReload = o.pin != nil
		}
	}
	v.pin = o.pin
}

// presentKeepAlive returns the longest keep-alive that the model may have. The caller holds the lock.
func (v *visit) presentKeepAlive() time.Duration {
	var candidates []time.Duration
	if loaded, isLoaded := v.target.RunnerOf(v.Request.Key()); isLoaded {
		candidates = append(candidates, keepAliveAt(loaded, v.e.lastUse(v.target, loaded, time.Now()).at))
	}
	if v.pin != nil {
		candidates = append(candidates, v.pin.keepAlive)
	}
	if v.ownership.calls > 1 {
		candidates = append(candidates, cmp.Or(v.ownership.asked, v.e.usualKeepAlive()))
	}

	if slices.Contains(candidates, forever) {
		return dialect.Forever
	}
	return slices.Max(append(candidates, 0))
}

// checkPinLater has the keep-alive checked after a guest's call. Calls that end close together share one check.
func (v *visit) checkPinLater() {
	if v.pin == nil {
		return
	}

	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	// In these cases a reload leaves no model behind. Otherwise a model that is gone has been stopped or evicted.
	if v.hasFailed || v.e.usualKeepAlive() == 0 {
		v.losses = append(v.losses, *v.pin)
	}
	v.e.queuePinCheck(v.ownership)
}

// queuePinCheck has Run call checkPin soon. The caller holds the lock.
func (e *Engines) queuePinCheck(o *ownership) {
	if o.pin == nil || time.Now().Before(o.checkAt) {
		return
	}

	check := loss{Loaded: o.pin.Loaded, key: o.pin.key, kind: lostToGuest}
	o.checkAt = time.Now().Add(idleLag)
	time.AfterFunc(idleLag, func() { e.restoreLater(check) })
}

// checkPin gives a model its keep-alive back if guests have left it with the server's default. The model keeps its present window.
func (e *Engines) checkPin(ctx context.Context, key string) error {
	e.mu.Lock()
	isIdle := e.ownershipOf(key).calls == 0
	e.mu.Unlock()
	if isIdle {
		e.deps.Refresh(ctx, e.main())
	}

	t := e.main()
	loaded, isLoaded := loadedIn(t, key)
	e.mu.Lock()
	o := e.ownershipOf(key)
	pin := o.pin
	if pin == nil || !isIdle || o.calls > 0 {
		e.queuePinCheck(o)
		e.mu.Unlock()
		return nil
	}

	// Without a reload, it was not a guest who has shortened the keep-alive.
	wasReloaded := o.mayReload || loaded.ContextLength != pin.ContextLength
	o.pin = nil
	o.mayReload = false
	present := e.lossOf(t, loaded, lostToGuest)
	mayHaveDefault := present.keepAlive == 0 || e.keepAlive.seenAt.IsZero()
	e.mu.Unlock()

	isShorter := isLoaded && present.keepAlive != forever && loaded.ExpiresAt.Before(pin.ExpiresAt)
	isStopping := !loaded.ExpiresAt.After(time.Now()) || present.epoch != pin.epoch
	wasReset := wasReloaded && isShorter && mayHaveDefault
	if !wasReset || isStopping {
		return nil
	}

	e.deps.Log.Info("restoring a model's keep-alive, which another node's request has reset with a reload", "model", loaded.Name)
	return e.load(ctx, loaded.Name, loaded.ContextLength, pin.keepAlive, present.options)
}

// SpareKeepAlive edits a guest's call on its entry node, for an Ollama without cluster.EngineState.GuardsPins. Nobody knows who has used
// the model there, so the call may only extend its keep-alive.
func (c *Call) SpareKeepAlive(to cluster.Target) {
	if c.Request == nil || !c.Request.Infers || c.Request.Path == showRoute {
		return
	}

	loaded, _ := to.RunnerOf(c.Request.Key())
	left := time.Until(loaded.ExpiresAt)
	// Even the default is dropped, because the View may not show a pin yet.
	if c.Fields.KeepsLessThan(max(left, defaultKeepAlive+time.Second)) {
		c.dropKeepAlive()
	}

	if left > defaultKeepAlive && c.asksForReload(loaded) && !c.setsKeepAlive() {
		c.setFields(keepAliveField(KeepAliveOf(loaded, time.Now()))...)
	}
}
