package gateway

import (
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// read reads the request of an exchange. If that fails, read responds with the error and returns nil.
func (g *Gateway) read(x *exchange) *request {
	d := newDraft(x)
	d.ID, d.Infers, d.Priority = x.id, x.route.infers(), x.priority
	if x.r.Method == http.MethodGet {
		return d.done()
	}
	if err := g.complete(x, d); err != nil {
		g.fail(x, err)
		return nil
	}
	if err := cluster.CheckNoKey(d.Model); err != nil && d.route.path == "/api/pull" {
		g.fail(x, badRequest(err.Error()))
		return nil
	}
	x.spent.bytes.Store(int64(d.PromptBytes))
	x.setModel(d.Model)
	return d.done()
}

// complete fills a draft from the body, and checks it against the caller's API key.
func (g *Gateway) complete(x *exchange, d *draft) error {
	body, err := g.readBody(x)
	if err != nil {
		return err
	}
	x.body = body
	hold := func(more int64) error { return g.bodies.reserve(x, int64(len(body))+more, g.caller(x.r)) }
	err = d.parse(x.r, body, hold)
	if d.encoding != "" {
		x.body = d.text
	}
	if err != nil {
		return err
	}
	if d.encoding != "" && x.hasPass() { // the guard of a fallback provider must read the token limit
		d.replace(d.text)
	}
	g.awaitFactsOn(x, d.Model)
	g.recheckOwnEngine(x, d.Model)
	d.lookUp(g.deps.View())
	if err := g.restrict(x, d); err != nil {
		return err
	}
	if err := forbidWebSearch(x, d); err != nil {
		return err
	}
	d.FallbackPolicy = d.fallbackPolicy(x)
	d.DefaultContext = d.Infers && !d.has(dialect.OwnContext) && !d.isUnload()
	if d.Infers && d.origin == fromClient {
		if err := g.describePrompt(x, d); err != nil {
			return err
		}
		g.prepareBody(x, d)
	}
	if d.origin == fromPeer {
		d.Piece, d.turn = x.r.Header.Get(pieceHeader) != "", readTurn(x.r.Header.Get(turnHeader))
		d.length = readLength(x.r.Header.Get(lengthHeader))
	}
	d.Accepts = d.accepts()
	d.Held = x.reserved
	d.Overhead = overhead(x)
	d.fields = d.fields.Detached()
	return nil
}

// describePrompt adds what the scheduler must know about a client's prompt.
func (g *Gateway) describePrompt(x *exchange, d *draft) (err error) {
	_, generates := dialect.FormOf(d.Path)
	native := dialect.DialectOf(d.Path) == dialect.OllamaDialect
	d.Refusable = native
	d.Grows = generates && !d.has(dialect.OwnContext|dialect.Truncation)
	d.Loads = generates && native && !d.fields.HasPrompt()
	d.Unloads, d.HasKeepAlive = d.has(dialect.NoKeepAlive), d.has(dialect.OwnKeepAlive)
	d.Instead = dialect.Instead(d.Path, d.has(dialect.RawPrompt))
	d.Caller, d.Since = g.caller(x.r), x.began
	d.Deadline, _ = x.ctx.Deadline()
	d.Prefix = g.prefix(&d.request)
	d.Labels, err = requiredLabels(x.r)
	return err
}

// parse reads the fields that routing needs. It refuses a body that no engine would take, in Ollama's words.
// hold reserves memory for the decompressed text.
func (d *draft) parse(r *http.Request, body []byte, hold func(int64) error) (err error) {
	d.body = rawjson.Pieces{body}
	sendsJSON := d.route.extra && strings.HasPrefix(r.Header.Get("Content-Type"), "application/json")
	if d.route.takes == formBody && !sendsJSON {
		err = d.readForm(r, body)
	} else {
		err = d.readJSON(r, body, hold)
	}
	if err != nil {
		return err
	}
	if d.Model == "" && d.route.missing != nil && !d.has(dialect.WrongType) {
		return d.route.missing(&d.request)
	}
	return nil
}

// readJSON reads a body of JSON, which clients of /v1 may compress with zstd.
func (d *draft) readJSON(r *http.Request, body []byte, hold func(int64) error) (err error) {
	d.text = body
	if r.Header.Get("Content-Encoding") == "zstd" && strings.HasPrefix(r.URL.Path, "/v1/") {
		d.encoding = "zstd"
		d.text, err = decompress(body, hold)
	}
	if err != nil || (len(d.text) == 0 && d.route.takes == optionalBody) {
		return err
	}
	return d.readFields()
}

// readFields reads the draft's text.
func (d *draft) readFields() (err error) {
	d.fields, err = dialect.ReadRequest(d.Path, d.text)
	if err != nil {
		return badRequest(err.Error())
	}
	f := &d.fields
	if f.Length < len(d.text) { // another kind of engine might find a second request there
		d.replace(d.text[:f.Length])
	}
	if f.Stream {
		d.delivery = inStream
	}
	d.Model, d.OneVariant = f.Model, f.Has(dialect.Variant)
	d.MaxTokens, d.NumCtx, d.Runner = f.MaxTokens, f.NumCtx, f.Runner
	if d.Infers {
		d.PromptBytes, d.LongestInput = f.Prompt.Bytes, f.Prompt.LongestInput
		d.Images, d.ImageBytes = f.Prompt.Images, f.Prompt.ImageBytes
	}
	return nil
}
