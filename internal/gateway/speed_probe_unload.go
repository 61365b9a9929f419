package gateway

import (
	"context"
	"encoding/json"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Every response moves a model's expiry in Ollama, so an unchanged one shows that none has ended since the probe. The engine's node
// also refuses the unload after other requests during the probe, and while the owner is connected: see local.Call.SpeedProbe.

// probedModel is a model that a speed probe has loaded.
type probedModel struct {
	engine cluster.EngineID
	name   string
}

// watchProbeLoad comes before a probe, and noteLoad after one that has succeeded.
func (g *Gateway) watchProbeLoad(x *exchange, to cluster.Target, model string) (noteLoad func()) {
	key := probedModel{to.ID(), model}
	earlier, _ := g.probed.Load(key)
	before, known := g.expiry(x, to, model)
	if !known || before != "" && before != earlier {
		return func() {}
	}
	return func() {
		if after, _ := g.expiry(x, to, model); after != "" {
			g.probed.Store(key, after)
		}
	}
}

// Unload unloads a model that Measure has loaded, unless somebody else has used it.
func (g *Gateway) Unload(ctx context.Context, from cluster.Target, model string) {
	name := cluster.CanonicalModel(model)
	left, probed := g.probed.LoadAndDelete(probedModel{from.ID(), name})
	from, there := g.deps.View().Target(from.ID())
	if !probed || !there || !takesUnloads(from) {
		return
	}
	x, end := g.probeExchange(ctx, dialect.GenerateRoute)
	defer end()
	if now, _ := g.expiry(x, from, name); now != left {
		return
	}
	body, _ := json.Marshal(map[string]any{"model": model, "keep_alive": 0}) // a string always marshals
	req, err := probeRequest(x, body)
	if err == nil {
		_, err = g.fetch(x.ctx, x, from, req, maxErrorBody, -1)
	}
	if err != nil {
		g.deps.Log.Debug("a model stays loaded after a speed probe", "model", model, "node", from.Name(), "why", err)
		return
	}
	g.deps.Refresh(x.ctx, from)
}

// expiry asks an Ollama when it will unload a model, because the View may lag. It is "" for a model that is not loaded.
func (g *Gateway) expiry(x *exchange, of cluster.Target, model string) (at string, known bool) {
	if !of.Engine.Can().Stores {
		return "", false
	}
	ctx, cancel := context.WithTimeout(x.ctx, g.cfg().Timeouts.Header)
	defer cancel()
	list, err := g.fetch(ctx, x, of, newDraft(x).derive("/api/ps", nil).done(), maxRecord, -1)
	held, _ := of.Model(model)
	for _, l := range gjson.GetBytes(list, "models").Array() {
		if cluster.CanonicalModel(l.Get("name").Str) == model || l.Get("digest").Str == held.Digest { // its names share one process
			return l.Get("expires_at").Str, true
		}
	}
	return "", err == nil
}
