package gateway

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// noteAliasThink gives the request for one of an alias's models the alias's default for thinking. The body gets it in withAliasThink.
func (g *Gateway) noteAliasThink(x *exchange, d *draft) error {
	if g.deps.AliasThink == nil || !d.renamed() {
		return nil
	}
	think := g.deps.AliasThink(d.fields.Model)
	if think == "" || len(dialect.DefaultThink(d.Path, d.reread().Object, think, nil)) == 0 {
		return nil
	}

	// Each attempt copies the text, and a hedge makes two attempts at once.
	if err := g.bodies.reserve(x, 2*int64(len(d.text)), d.Caller); err != nil {
		return err
	}
	d.Held = x.reserved
	d.aliasThink = think
	return nil
}

// withAliasThink returns the request with its alias's default for thinking in the body, if the engine reports that its model can think.
// Other engines may refuse the field, such as a fallback provider or one with another version of the model. In the result, the default
// counts as the client's own value, so translations and other nodes need not know about it.
func (g *Gateway) withAliasThink(t cluster.Target, req *request) *request {
	if req.aliasThink == "" {
		return req
	}
	if holder, _ := replicaIn(g.deps.View(), t, req.Key()); !holder.Model.Thinks {
		return req
	}

	// A translation into another API format reads only the standard fields, and writes the engine's own ones itself.
	reader := t.Engine.Can().Profile
	if route := req.translatesFor(t.Engine); route != "" && route != req.Path {
		reader = nil
	}
	fields := dialect.DefaultThink(req.Path, req.reread().Object, req.aliasThink, reader)
	d := req.withText(rawjson.With(req.text, fields...).Bytes())
	d.aliasThink = ""
	return d.done()
}
