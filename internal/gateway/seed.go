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
		d.replace(resume.WithSeed(d.Path, d.text, x.seed()))
		d.seeded = true
	}
}

// hasOwnSeed reports whether any replica of a model has a seed of its own. An older node with the same model would not say so.
func (g *Gateway) hasOwnSeed(model string) bool {
	for r := range g.replicasFor(model) {
		if r.Model.OwnSeed {
			return true
		}
	}
	return false
}

func (g *Gateway) needsSeed(req *request) bool {
	var checked resume.Facts
	digest := ""
	for r := range g.replicasFor(req.Model) {
		if digest != "" && r.Model.Digest == digest { // a replica of a model that needs none
			continue
		}
		can := r.Engine.Can()
		facts := resume.Facts{Continues: can.Continues, Thinks: r.Model.Thinks}
		if !can.CheapSeed || facts == checked {
			continue
		}
		if checked, digest = facts, r.Model.Digest; resume.NeedsSeed(req.Path, req.text, facts) {
			return true
		}
	}
	return false
}

// withoutSlowSeed returns the request without the gateway's seed, if that may slow the engine.
func (req *request) withoutSlowSeed(e *cluster.Engine) *request {
	if !req.seeded || e.Can().CheapSeed {
		return req
	}
	text := req.body.Bytes() // a copy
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
