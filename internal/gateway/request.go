package gateway

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// request is what an engine is asked. It never changes, so parallel attempts can share it. To make a variant, call edit, change the
// draft that it returns, and call done.
type request struct {
	cluster.Request // for the scheduler
	route           *route
	origin          origin
	delivery        delivery
	fields          dialect.Request // what the client's body says

	text     []byte         // the body without compression; it keeps the client's name of the model
	body     rawjson.Pieces // the bytes that the engine gets
	encoding string         // of body: "zstd" or ""
	seeded   bool           // the seed in the body is the gateway's
	form     *multipartForm // nil if the body is no form
	upload   *upload        // a body that is passed on while it arrives; nil for a body in memory

	aliasThink dialect.Think // the alias's default for thinking, which text and body lack; see withAliasThink

	detour cluster.Detour // if it differs from the exchange's
	length local.Length   // for the engine's node

	turn *cluster.Turn   // nil unless the prompt's KV cache may be saved
	view *cluster.View   // the View in which the model was looked up, or nil
	only *cluster.Target // the only engine that may serve the request; nil if the scheduler chooses

	prefersHere bool // see preferHereIfShortens
}

// origin is who has written a request.
type origin uint8

const (
	fromClient  origin = iota
	fromPeer           // another node's gateway, which handles failures itself
	fromGateway        // this gateway, to serve a client's request
)

// delivery is how a response comes from the engine and goes to the client.
type delivery uint8

const (
	inOneBody delivery = iota
	inStream
	aggregated // the engine streams, and the client gets one body
)

// draft is a request that is still being written.
type draft struct{ request }

// newDraft begins the request of an exchange.
func newDraft(x *exchange) *draft {
	d := &draft{request{route: x.route}}
	d.Path = x.r.URL.Path
	caller := cluster.CallerOf(x.r.Context())
	d.OnOllamaPort = caller.OnOllamaPort
	d.FromDevice = caller.IsDevice
	d.Unaddressed = caller.Unaddressed
	if x.isFromPeer {
		d.origin = fromPeer
	}
	return d
}

// edit returns a copy that may be changed.
func (req *request) edit() *draft { return &draft{*req} }

// done returns the request. The draft must not be changed afterwards.
func (d *draft) done() *request { return &d.request }

// setText replaces the body with an uncompressed text.
func (d *draft) setText(text []byte) {
	d.text = text
	d.body = rawjson.Pieces{text}
	d.encoding = ""
}

// withText returns a draft with another text, which must have the client's name for the model. If that is an alias, the engine's body
// gets the request's model instead.
func (req *request) withText(text []byte) *draft {
	d := req.edit()
	d.setText(text)
	if req.renamed() {
		d.rename(req.Model)
	}
	return d
}

// withBody returns the request with other bytes for the engine.
func (req *request) withBody(body rawjson.Pieces) *request {
	d := req.edit()
	d.body = body
	d.encoding = ""
	return d.done()
}

// derive returns a draft of the gateway's own for another route.
func (req *request) derive(path string, body rawjson.Pieces) *draft {
	d := req.edit()
	d.origin = fromGateway
	d.Path = path
	d.Translations = nil
	d.aliasThink = ""

	d.text = nil
	d.body = body
	d.encoding = ""
	return d
}

// onlyFor returns a copy of the request that only the given engine may serve.
func (req *request) onlyFor(engine cluster.Target) *request {
	d := req.edit()
	d.only = &engine
	return d.done()
}

// reread reads the request's text again, for a field that few requests need. A form has no fields.
func (req *request) reread() *dialect.Request {
	text := req.text
	if text == nil && req.origin == fromGateway {
		text = req.body.Bytes()
	}

	// The text was parsed before, so there is no new error to report.
	fields, _ := dialect.ReadRequest(req.Path, text)
	return &fields
}

// has reports whether the client's body has any of the traits.
func (req *request) has(traits dialect.Trait) bool { return req.fields.Has(traits) }

// renamed reports whether the request is for another model than its text names, such as one behind an alias.
func (req *request) renamed() bool { return req.Infers && req.Model != req.fields.Model }

// embeds reports whether the request asks for embeddings.
func (req *request) embeds() bool { return dialect.Embeds(req.Path) }

// isUnload reports whether the request asks to unload its model, and has no prompt.
func (req *request) isUnload() bool {
	if !req.route.infers() || req.route.does.IsExtra() || dialect.DialectOf(req.Path) != dialect.OllamaDialect {
		return false
	}
	return req.has(dialect.NoKeepAlive) && !req.fields.HasPrompt() && !req.has(dialect.InputField)
}

// onlyUnloads is stricter than isUnload: it reports whether an Ollama is known to do nothing for the request but to unload its model.
// The routes for embeddings load the model first, and nobody knows what a cloud does.
func (req *request) onlyUnloads() bool {
	if !req.isUnload() {
		return false
	}
	_, generates := dialect.FormOf(req.Path)
	return generates && !req.has(dialect.MoreThanUnload) && !cluster.CloudModel(req.Model)
}

// repeat returns when a second engine may get the request.
func (req *request) repeat() failover.Repeat {
	uploadHasBegun := req.upload != nil && req.upload.begun()
	switch {
	case req.only != nil || uploadHasBegun:
		return failover.Never
	case req.route.changes() || req.upload != nil:
		return failover.IfNotSent
	}
	return failover.Always
}
