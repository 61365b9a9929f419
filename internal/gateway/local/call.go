package local

import (
	"bytes"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Call is a request to an engine. Only HTTP is needed for one that uses no model.
type Call struct {
	HTTP    *http.Request // as it is sent if nothing must change
	Request *cluster.Request
	Fields  *dialect.Request // what the client's body says
	Body    rawjson.Pieces   // without compression
	Length  Length
	Turn    *cluster.Turn // nil unless the prompt's KV cache may be saved
	Memory  Budget
	// FromPeer says that another node has received the request, so that the context does not have its API key.
	FromPeer bool
	// SpeedProbe marks a speed probe or a background load, which fails unless the engine is idle and nothing would be evicted.
	SpeedProbe bool
	// SelfTest marks a request of the self-test, which does not count as a use of its model.
	SelfTest bool
	// Monitors marks a health check or a scrape of the main engine. It does not count as a use, which would keep the machine awake.
	Monitors bool
	// Detour marks a resumed job or an exploration request, whose evictions the node undoes.
	Detour cluster.Detour
	// Guest is set if the caller controls only the models that nobody else has used.
	Guest cluster.Guest
	// WaitsForVRAM is called when the call seems to begin waiting for other models' responses, and when that ends. It may be nil.
	WaitsForVRAM func(bool)

	own        bool // the node itself makes the call, as in Engines.Load
	forCluster bool // see ownCall
	isAdmitted bool // see ownCall
}

// Budget bounds the memory of all request bodies.
type Budget interface {
	Borrow(bytes int64) (giveBack func(), err error)
}

func (c *Call) runsModel() bool {
	return c.Request != nil && c.Request.Infers && c.Request.Path != dialect.ShowRoute
}

// isNative reports whether the call uses Ollama's own API.
func (c *Call) isNative() bool { return dialect.DialectOf(c.Request.Path) == dialect.OllamaDialect }

// isConverted reports whether Ollama can render the call's messages only after package native has converted them.
func (c *Call) isConverted() bool {
	return c.Request.Path == dialect.MessagesRoute || c.Request.Path == dialect.ResponsesRoute
}

func (c *Call) generates() bool {
	_, generates := dialect.FormOf(c.Request.Path)
	return generates
}

// compacts reports whether the call may ask for a summary of its conversation.
func (c *Call) compacts() bool {
	return c.Request.Path == dialect.ResponsesRoute && bytes.Contains(c.text(), []byte(`"compaction_trigger"`))
}

// lacksPrompt reports whether the call only loads or unloads its model.
func (c *Call) lacksPrompt() bool {
	return c.isNative() && !c.Fields.HasPrompt() && !c.Fields.Has(dialect.InputField)
}

// unloads reports whether the call only unloads its model.
func (c *Call) unloads() bool { return c.lacksPrompt() && c.Fields.Has(dialect.NoKeepAlive) }

// text returns the body in one piece.
func (c *Call) text() []byte {
	if len(c.Body) != 1 {
		c.Body = rawjson.Pieces{c.Body.Bytes()}
	}
	return c.Body[0]
}

// object returns the body as JSON. It is known to be valid.
func (c *Call) object() rawjson.Value { return bytes.TrimSpace(c.text()) }

func (c *Call) setFields(fields ...rawjson.Field) {
	c.Body = rawjson.With(c.object(), fields...)
	c.HTTP = post(c.HTTP.Context(), c.HTTP.URL, c.HTTP.Header.Clone(), c.Body)
}
