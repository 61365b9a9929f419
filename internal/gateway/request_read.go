package gateway

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// read reads the request of an exchange. If that fails, read responds with the error and returns nil.
func (g *Gateway) read(x *exchange) *request {
	d := newDraft(x)
	d.ID = x.id
	d.Infers = x.route.infers()
	d.Priority = x.priority
	if x.r.Method == http.MethodGet {
		return d.done()
	}

	if err := g.complete(x, d); err != nil {
		g.fail(x, err)
		return nil
	}
	// A pull would send an API key that was pasted as the model's name to a public registry.
	if err := cluster.CheckNoKey(d.Model); err != nil && d.route.path == dialect.PullRoute {
		g.fail(x, badRequest(err.Error()))
		return nil
	}

	x.spent.bytes.Store(int64(d.PromptBytes))
	x.setModel(d.Model)
	return d.done()
}

// complete fills a draft, which is a request under construction, from the body. It also checks it against the caller's API key.
func (g *Gateway) complete(x *exchange, d *draft) error {
	body, err := g.readBody(x)
	if err != nil {
		return err
	}

	x.body = body
	reserve := func(more int64) error { return g.bodies.reserve(x, int64(len(body))+more, g.caller(x.r)) }
	err = d.parse(x.r, body, reserve)
	// Even an invalid body is kept as plain text, so that quotations of it can be cut from the error that operators see.
	if d.encoding != "" {
		x.body = d.text
	}
	if err != nil {
		return err
	}

	if err := d.resolveModelsHeader(x.r.Header); err != nil {
		return err
	}

	// A request that may go to a fallback provider is sent uncompressed, because the provider's quota check must read its token limit.
	if d.encoding != "" && x.hasFallbackPermit() {
		d.setText(d.text)
	}

	g.awaitFreshModel(x, d.Model)
	g.recheckOwnEngine(x, d.Model)
	if err := cmp.Or(g.mustNameVisibleModels(x, &d.request), g.mustSpareClustersModel(x, &d.request)); err != nil {
		return err
	}
	d.lookUp(g.viewOf(x.ctx))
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
		d.Piece = x.r.Header.Get(pieceHeader) != ""
		d.turn = readTurn(x.r.Header.Get(turnHeader))
		d.length = readLength(x.r.Header.Get(lengthHeader))
	}

	d.Accepts = d.accepts()

	// The scheduler's queue limits the memory of waiting requests: what the body has reserved, and the rest.
	d.Held = x.reserved
	d.Overhead = overhead(x)

	// The parsed fields must not keep a body in memory that has been replaced.
	d.fields = d.fields.Detached()
	return nil
}

// describePrompt adds what the scheduler must know about a client's prompt.
func (g *Gateway) describePrompt(x *exchange, d *draft) (err error) {
	_, generates := dialect.FormOf(d.Path)
	isOllamaAPI := dialect.DialectOf(d.Path) == dialect.OllamaDialect

	d.ExpectsRefusal = d.fields.ExpectsRefusal()
	d.Loads = generates && isOllamaAPI && !d.fields.HasPrompt()
	d.Unloads = d.has(dialect.NoKeepAlive)
	d.HasKeepAlive = d.has(dialect.OwnKeepAlive)

	// These are the routes into which the request can be translated.
	d.Translations = dialect.TranslationTargets(d.Path, d.has(dialect.RawPrompt))

	d.Caller = g.caller(x.r)
	d.HasLimits = len(cluster.CallerOf(x.r.Context()).Limits) > 0
	d.Since = x.began
	d.Deadline, _ = x.ctx.Deadline()
	d.Prefix = g.prefix(&d.request)
	d.Labels, err = requiredLabels(x.r)
	return err
}

// parse reads the fields that routing needs. It refuses a body that no engine would take, in Ollama's words.
// It calls reserve for the memory of the decompressed text.
func (d *draft) parse(r *http.Request, body []byte, reserve func(int64) error) (err error) {
	d.body = rawjson.Pieces{body}
	sendsJSON := d.route.does.IsExtra() && strings.HasPrefix(r.Header.Get("Content-Type"), "application/json")
	if d.route.does.Has(dialect.Multipart) && !sendsJSON {
		err = d.readForm(r, body)
	} else {
		err = d.readJSON(r, body, reserve)
	}
	if err != nil {
		return err
	}

	// The engine itself reports a name of the wrong type.
	if d.Model == "" && d.route.missing != nil && !d.has(dialect.WrongType) {
		return d.route.missing(&d.request)
	}
	return nil
}

// readJSON reads a body of JSON, which clients of /v1 may compress with zstd.
func (d *draft) readJSON(r *http.Request, body []byte, reserve func(int64) error) (err error) {
	d.text = body
	if r.Header.Get("Content-Encoding") == "zstd" && strings.HasPrefix(r.URL.Path, "/v1/") {
		d.encoding = "zstd"
		d.text, err = decompress(body, reserve)
		if err != nil {
			return err
		}
	}

	if len(d.text) == 0 && d.route.does.Has(dialect.OptionalBody) {
		return nil
	}
	return d.readFields()
}

// readFields reads the draft's text.
func (d *draft) readFields() (err error) {
	d.fields, err = dialect.ReadRequest(d.Path, d.text)
	if err != nil {
		return badRequest(err.Error())
	}

	// Text after the JSON is dropped, because another kind of engine might find a second request there.
	f := &d.fields
	if f.Length < len(d.text) {
		d.setText(d.text[:f.Length])
	}

	if f.Stream {
		d.delivery = inStream
	}
	d.Model = f.Model
	d.OneVariant = f.Has(dialect.Variant)
	d.MaxTokens = f.MaxTokens
	d.NumCtx = f.NumCtx
	d.Runner = f.Runner
	if d.Infers {
		d.PromptBytes = f.Prompt.Bytes
		d.LongestInput = f.Prompt.LongestInput
		d.Images = f.Prompt.Images
		d.ImageBytes = f.Prompt.ImageBytes
	}
	return nil
}
