package gateway

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// lookUp resolves the client's name for the model, which may be another spelling or a digest, as Ollama would.
func (d *draft) lookUp(v *cluster.View) {
	// A change never gets another name for a digest, which stands for all of the model's names.
	if d.route.changes() {
		if path := d.route.path; path == dialect.PullRoute || path == dialect.DeleteRoute {
			d.Model = cluster.WithRegistry(cluster.WithoutLocal(strings.TrimSpace(d.Model)))
		}
		d.Canonical = cluster.CanonicalModel(d.Model)
		return
	}

	d.Canonical, d.Digest = v.Lookup(d.Model)
	d.Pinned = d.Digest != ""
	d.view = v
}

// forModel returns the request with another model's name, and every other byte as it was.
func (req *request) forModel(model string) *request {
	d := req.edit()
	d.rename(model)
	return d.done()
}

// rename sets another model, both for the scheduler and in the body.
func (d *draft) rename(model string) {
	d.Model = model
	d.Canonical = cluster.CanonicalModel(model)

	switch {
	case d.form != nil:
		d.body = d.form.withModel(model)
	case len(d.text) > 0 && !d.has(dialect.WrongType):
		d.body = rawjson.With(d.text, rawjson.Field{Name: "model", Value: rawjson.Pieces{rawjson.Quote(model)}})
		d.encoding = ""
	}
}

// withEngineModelName returns the request with the name by which an engine knows the model.
func (g *Gateway) withEngineModelName(t cluster.Target, req *request) *request {
	name, differs := g.engineModelName(t, req)
	if !differs {
		return req
	}

	// Only the body changes. The scheduler's part of the request keeps the cluster's name.
	d := req.edit()
	d.rename(name)
	d.Request = req.Request
	return d.done()
}

// engineModelName returns the model name that an engine must get, and whether the body has to change for that. Ollama knows every spelling
// of a name, but other engines know only one, or a file name.
func (g *Gateway) engineModelName(t cluster.Target, req *request) (string, bool) {
	if t.Engine == nil || isOllama(t.Engine) {
		return req.Model, false
	}

	// The engine's own node normally substitutes the name. The entry node does so for its own engines, in a multipart form, and
	// for a name that differs from the request's key.
	v := g.deps.View()
	own := t.Node.ID == v.Self
	otherNodeSubstitutes := !own && req.form == nil && cluster.CanonicalModel(req.Model) == req.Key()
	if otherNodeSubstitutes {
		return req.Model, false
	}

	holder, held := replicaIn(v, t, req.Key())
	if !held {
		return req.Model, false
	}
	m := holder.Spelled(req.Model)
	name := m.Name
	if own {
		// Called is the engine's private name for the model, if it has one.
		name = cmp.Or(m.Called, name)
	}

	// A field "model" that is repeated or oddly spelled is always rewritten, because engines differ in how they read it.
	return name, name != req.Model || req.has(dialect.OddModel)
}

// isOllama reports whether an engine manages models by name and digest, as only an Ollama or a cluster of them does.
func isOllama(e *cluster.Engine) bool { return e.Can().Stores }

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

// otherVersionHeader names the version of the model that has served a request, if the usual version was not available.
const otherVersionHeader = "X-Ollamamax-Other-Version"

// noteVersion sets otherVersionHeader if the serving engine has another version than the usual one.
func (g *Gateway) noteVersion(h http.Header, req *request, t cluster.Target) {
	acceptsOtherVersions := req.Accepts >= cluster.ChosenFirst
	if req.origin == fromPeer || !acceptsOtherVersions || t.IsFallback() {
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

// insteadOf returns a text such as "A instead of B" for the digests of a replica and of the usual version.
func insteadOf(other cluster.Replica, meant cluster.Meaning) string {
	return shortDigest(other.Model.ModelDigest()) + " instead of " + shortDigest(meant.Digest)
}

// shortDigestLength is how much of a digest `ollama list` shows.
const shortDigestLength = 12

func shortDigest(digest string) string {
	if digest == "" {
		return "unknown"
	}
	return sanitize(digest, shortDigestLength)
}
