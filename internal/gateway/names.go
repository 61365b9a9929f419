package gateway

import (
	"cmp"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// lookUp finds the model that the client's name means in Ollama.
func (d *draft) lookUp(v *cluster.View) {
	if d.route.changes() { // the engine reads the name itself, and only it knows what a digest would delete
		if path := d.route.path; path == "/api/pull" || path == "/api/delete" {
			d.Model = cluster.WithoutLocal(d.Model)
		}
		d.Canonical = cluster.CanonicalModel(d.Model)
		return
	}
	d.Canonical, d.Digest = v.Lookup(d.Model)
	d.Pinned, d.view = d.Digest != "", v
}

// forModel returns the request with another model's name, and every other byte as it was.
func (req *request) forModel(model string) *request {
	d := req.edit()
	d.rename(model)
	return d.done()
}

func (d *draft) rename(model string) {
	d.Model, d.Canonical = model, cluster.CanonicalModel(model)
	switch {
	case d.form != nil:
		d.body = d.form.withModel(model)
	case len(d.text) > 0 && !d.has(dialect.WrongType):
		d.body = rawjson.With(d.text, rawjson.Field{Name: "model", Value: rawjson.Pieces{rawjson.Quote(model)}})
		d.encoding = ""
	}
}

// asCalled returns the request with the name by which an engine knows the model.
func (g *Gateway) asCalled(t cluster.Target, req *request) *request {
	name, differs := g.calledBy(t, req)
	if !differs {
		return req
	}
	d := req.edit()
	d.rename(name)
	d.Request = req.Request
	return d.done()
}

// calledBy returns the model name that an engine must get, and whether the body has to change for that. An engine other than Ollama knows
// only one spelling, or a file name. Its own node normally substitutes that name. An older node does not do so in a multipart form, and
// knows fewer spellings, so the entry node helps in these cases.
func (g *Gateway) calledBy(t cluster.Target, req *request) (string, bool) {
	if t.Engine == nil || t.Engine.Can().Stores {
		return req.Model, false
	}
	v := g.deps.View()
	own := t.Node.ID == v.Self
	if !own && req.form == nil && cluster.CanonicalModel(req.Model) == req.Key() {
		return req.Model, false
	}
	holder, held := replicaIn(v, t, req.Key())
	if !held {
		return req.Model, false
	}
	m := holder.Spelled(req.Model)
	name := m.Name
	if own {
		name = cmp.Or(m.Called, name)
	}
	return name, name != req.Model || req.has(dialect.OddModel)
}

// replicaIn returns an engine's replica of a model. The Target may be of an earlier View.
func replicaIn(v *cluster.View, t cluster.Target, key string) (cluster.Replica, bool) {
	for _, holder := range v.Holders(key) {
		if holder.ID() == t.ID() {
			return holder, true
		}
	}
	m, held := t.Model(key)
	return cluster.Replica{Target: t, Model: m}, held
}

// otherVersionHeader tells the client that the version of the model that its name usually means was not available, and
// which version served the request.
const otherVersionHeader = "X-Ollamamax-Other-Version"

// noteVersion sets otherVersionHeader if the serving engine has another version than the chosen one.
func (g *Gateway) noteVersion(h http.Header, req *request, t cluster.Target) {
	if req.origin == fromPeer || req.Accepts < cluster.ChosenFirst || t.IsFallback() {
		return
	}
	v := g.deps.View()
	if len(v.Holders(req.Key())) < 2 || cluster.CloudModel(req.Key()) {
		return
	}
	meant := v.UsualMeaning(&req.Request)
	if holder, held := replicaIn(v, t, req.Key()); held && meant.Fit(holder, &req.Request) == cluster.StandsIn {
		h.Set(otherVersionHeader, insteadOf(holder, meant))
	}
}

// insteadOf names the versions of a replica and of the chosen model, as `ollama list` does.
func insteadOf(other cluster.Replica, meant cluster.Meaning) string {
	short := func(digest string) string { return shown(cmp.Or(digest[:min(len(digest), 12)], "unknown"), 12) }
	return short(other.Model.Of()) + " instead of " + short(meant.Digest)
}
