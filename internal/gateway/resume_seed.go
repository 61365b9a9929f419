package gateway

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// With a seed, another engine can repeat a broken response. But a seed slows some engines: mlx_lm.server then serves the request alone, and
// vLLM takes a slower sampler. So only engines with cluster.Abilities.CheapSeed get a seed that the client has not sent.

// addSeed adds a seed to the body if the response of such an engine may have to be repeated and could come out different.
func (g *Gateway) addSeed(x *exchange, d *draft) {
	if g.cfg().Resume.Seed && g.needsSeed(&d.request) && !g.hasOwnSeed(d.Model) {
		d.setText(resume.WithSeed(d.Path, d.text, x.seed()))
		d.seeded = true
	}
}

// hasOwnSeed reports whether any replica of a model has a seed of its own.
func (g *Gateway) hasOwnSeed(model string) bool {
	for r := range g.replicasFor(model) {
		if r.Model.OwnSeed {
			return true
		}
	}
	return false
}

// needsSeed reports whether any engine with the model needs a seed to repeat the response, and is not slowed by one.
func (g *Gateway) needsSeed(req *request) bool {
	// resume.NeedsSeed reads the body, so a replica is skipped if it is like the one that was checked last.
	var checked resume.Facts
	checkedDigest := ""
	for r := range g.replicasFor(req.Model) {
		if checkedDigest != "" && r.Model.Digest == checkedDigest {
			continue
		}
		can := r.Engine.Can()
		facts := resume.Facts{Continues: can.Continues, Thinks: r.Model.Thinks}
		if !can.CheapSeed || facts == checked {
			continue
		}

		if resume.NeedsSeed(req.Path, req.text, facts) {
			return true
		}
		checked = facts
		checkedDigest = r.Model.Digest
	}
	return false
}

// withoutSlowSeed returns the request without the gateway's seed, if that may slow the engine.
func (req *request) withoutSlowSeed(e *cluster.Engine) *request {
	if !req.seeded || e.Can().CheapSeed {
		return req
	}

	// Bytes returns a copy, which Blank may edit in place.
	text := req.body.Bytes()
	body, err := dialect.ReadRequest(req.Path, text)
	if err != nil {
		return req
	}

	isSeed := func(key rawjson.Escaped) bool { return key.Is("seed") }
	if options := body.Get("options"); options.IsObject() {
		rawjson.Blank(options, isSeed)
	}
	rawjson.Blank(body.Object, isSeed)
	return req.withBody(rawjson.Pieces{text})
}
