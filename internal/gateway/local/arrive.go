package local

import (
	"cmp"
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file describes a call for the main Ollama to package residency.

// arrive sets v.runner, v.call and v.admitted.
func (v *visit) arrive() {
	if v.needsList() {
		v.refreshBeforeCall()
	}
	v.call = v.newCall()
	v.shareWindow()

	v.e.mu.Lock()
	v.runner = v.e.runnerOf(v.call.Key)
	v.admitted = v.e.step(residency.Arrived{Call: v.call}).(residency.Send)
	if v.admitted.StartsRunner || v.call.MayReload {
		v.runner.prompts.Started()
	}
	v.e.mu.Unlock()

	if v.admitted.Loads {
		v.readVRAMBeforeLoad()
	}
	if v.admitted.WithoutKeepAlive && v.keepAlive() != 0 {
		v.dropKeepAlive()
	}
}

// needsList reports whether the engine's lists must be read again before the call.
func (v *visit) needsList() bool {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()

	// To share a window that another program has just unloaded would be to load it.
	status := v.e.state.Status(keyOf(v.held), time.Now())
	mayShareOldWindow := v.namesSmallerWindow() && status.IsSettled
	// A window can be shared only if the list is newer than its load.
	mayShareNewWindow := v.Request.NumCtx > 0 && !status.IsCurrent
	mayShare := mayShareOldWindow || mayShareNewWindow
	return v.e.state.NeedsList(keyOf(v.held)) || v.mayUndoNewPin() || mayShare
}

// refreshBeforeCall reads the engine's lists again. Ollama lists nothing while it loads a model with MLX, and that must not hold up a call
// whose model is probably loaded.
func (v *visit) refreshBeforeCall() {
	patience := listTimeout
	if _, isLoaded := v.loaded(); isLoaded {
		patience = 500 * time.Millisecond
	}

	ctx, cancel := context.WithTimeout(v.ctx, patience)
	defer cancel()
	v.refreshUntil(ctx)
}

// newCall returns the call as package residency sees it.
func (v *visit) newCall() *residency.Call {
	return &residency.Call{
		Key:        keyOf(v.held),
		Model:      v.held.Name,
		KeepAlive:  v.keepAlive(),
		Stops:      v.unloads(),
		Choice:     residency.Choice{NumCtx: v.Request.NumCtx, Options: v.runnerOptions()},
		MayReload:  v.hasOtherOptions() || v.hasOtherWindow(),
		HasTools:   v.Fields.Has(dialect.Tools),
		IsDetour:   v.Detour != "",
		ForCluster: !v.own || v.forCluster,
		// A reserved node would otherwise unload the model after each response to its owner.
		ForOwner: v.target.Node.Unavailable != "" && cluster.CallerOf(v.ctx).OnOllamaPort,
		IsUse:    !v.SpeedProbe && (!v.own || v.setsKeepAlive()),
		Guest:    v.Guest,
	}
}

// hasOtherOptions reports whether the model is loaded with other options than the call's, as far as the node has seen them.
func (v *visit) hasOtherOptions() bool {
	loaded, isLoaded := v.loaded()
	loadedAs, _ := v.target.Model(cluster.CanonicalModel(loaded.Name))
	differs := v.runnerOptions() != v.e.status(keyOf(v.held)).Options || loadedAs.OwnOptions != v.held.OwnOptions
	return isLoaded && differs
}

// runnerOptions returns the value for residency.Choice.Options.
func (v *visit) runnerOptions() string {
	if v.Fields.Runner == 0 && !v.Fields.Has(dialect.Shift|dialect.Variant) {
		return ""
	}

	all := rawjson.Value(rawjson.With([]byte("{}"), v.runnerFields()...).Bytes())
	options := cmp.Or(string(dialect.RunnerOptions(all.Get("options"))), "{}")
	return string(rawjson.With(all, field("options", options)).Bytes())
}
