package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// deliver copies a response to the client, without splitting it into records.
func (g *Gateway) deliver(x *exchange, req *request, a *attempt) {
	defer a.close()
	defer g.bookUsage(x)
	a.watch.stop()

	// If the response is already complete, the engine's lists of models are read again now, and otherwise at the end of copy.
	// A request for an unknown model cannot have changed them.
	_, listed := a.target.Model(req.Key())
	isUnknownModel := !listed && a.resp.StatusCode == http.StatusNotFound
	if a.err == io.EOF && !isUnknownModel {
		g.refresh(x.ctx, req, a.target)
	}

	g.takeHeaders(x, req, a)
	// On this route, Ollama's errors lack their charset only if it was asked for a stream, and the client has not done that.
	if req.delivery == aggregated && req.Path == dialect.GenerateRoute {
		x.w.Header().Set("Content-Type", jsonType)
	}
	x.noteFailure(a)
	a.readUsage(req)
	x.detectTruncation(a.outcome.PromptTokens)
	x.passSavedTokens(a, "")
	x.start(a.resp.StatusCode)
	g.copy(x, req, a)
}

// takeHeaders sets the client's headers from an attempt's response, and records which engine serves the request.
func (g *Gateway) takeHeaders(x *exchange, req *request, a *attempt) {
	if a.resp.StatusCode == http.StatusOK {
		x.spent.worked.Store(true)
	}
	x.node = a.target.Name()
	if first := a.outcome.First; first > 0 {
		x.progress.first.Store(int64(a.sent.Add(first).Sub(x.began)))
	}

	header := x.w.Header()
	copyHeader(header, a.resp.Header)
	// For `ollamamax connect`, the entry node has already set the headers below.
	if isEntry(a.target) {
		x.takeEntryHeaders(a.resp.Header)
		x.rememberModelForResume(a)
		return
	}

	setEngineHeaders(header, a.target)
	x.setServedHeader(header, a.target, req)
	header["X-Request-Id"] = []string{x.id}
	g.noteVersion(header, req, a.target)
	x.noteTruncation(req, a)
	x.addDroppedHeader(a.dropped)
}

// setEngineHeaders sets the headers that tell the client which node and engine serve it.
func setEngineHeaders(header http.Header, t cluster.Target) {
	header["X-Ollamamax-Node"] = []string{t.Node.Name}
	if !t.IsMain() {
		header[engineHeader] = []string{t.Engine.Name}
	}
}

// copy passes a response on as it comes. If the response breaks off, copy aborts the client's connection, so that the client
// does not take the part for the whole.
func (g *Gateway) copy(x *exchange, req *request, a *attempt) {
	flush := a.resp.ContentLength < 0
	to := x.client()

	// If the token counts are not known yet, they are picked out of the body as it passes.
	var counts *dialect.UsageFinder
	if o := a.outcome; req.Infers && req.origin != fromPeer && a.resp.StatusCode == http.StatusOK {
		x.spent.set(o.PromptTokens, o.OutputTokens)
		x.phases = a.phases(req)
		if o.OutputTokens <= 0 {
			counts = new(dialect.UsageFinder)
		}
	}

	for {
		if counts != nil {
			found := counts.Read(a.bytes())
			x.spent.set(cmp.Or(found.Prompt, a.outcome.PromptTokens), found.Output)
		}
		if a.n > 0 {
			if gone := to.write(a.bytes(), flush && a.err == nil); gone != nil {
				a.outcome.Result = cluster.Abandoned
				return
			}
		}

		if a.err == io.EOF {
			x.passTrailerTokens(a)
			return
		}
		if a.err != nil {
			x.noteBrokenBody(a)
			panic(http.ErrAbortHandler)
		}

		a.n, a.err = a.resp.Body.Read(*a.buf)
		if a.err == io.EOF {
			g.refresh(x.ctx, req, a.target)
		}
	}
}

// noteBrokenBody records why a response broke off. The engine is to blame only if the request itself has not ended.
func (x *exchange) noteBrokenBody(a *attempt) {
	x.aborted = x.ctx.Err() == nil
	x.clientLeft = !x.aborted
	if x.clientLeft {
		a.outcome.Result = cluster.Abandoned
		return
	}
	a.outcome.Result = cluster.Failed
	x.failure = "the connection to node " + a.target.Name() + " broke in the middle of the response: " + a.err.Error()
}

// refresh reads an engine's lists of models again if the request has changed them. It does so before the client sees the end of the
// response, so that the client's next request finds the model created, deleted, loaded or unloaded.
func (g *Gateway) refresh(ctx context.Context, req *request, target cluster.Target) {
	if isEntry(target) || req.route.isUnknown() || target.IsFallback() {
		return
	}

	unloadsModel := req.has(dialect.NoKeepAlive)
	if !req.route.changes() && !unloadsModel {
		// The request can have changed the lists only by loading its model. An engine does not load cloud models.
		_, wasLoaded := target.LoadedModel(req.Key())
		if !req.route.infers() || wasLoaded || cluster.CloudModel(req.Key()) {
			return
		}
		// A client with a prompt wants its response, and rarely the lists, so it waits only briefly.
		if !req.Loads {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, refreshTimeout)
			defer cancel()
		}
	}

	g.deps.Refresh(ctx, target)
	if target.IsMain() {
		g.reportMade(ctx, req, target.Node)
	}
}

// refreshTimeout bounds how long the end of a response waits until the lists show its model as loaded.
const refreshTimeout = 250 * time.Millisecond

// respond sends a whole response of the gateway's own.
func (x *exchange) respond(status int, contentType string, body []byte) {
	if contentType != "" {
		x.w.Header().Set("Content-Type", contentType)
	}
	x.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	x.start(status)
	x.write(body)
}

// start sends the status and headers.
func (x *exchange) start(status int) {
	x.setFallbackHeader()
	x.status = status
	x.first = time.Now()
	x.w.WriteHeader(status)
}

// write sends a whole body in chunks, each with its own timeout. It stops if the client is gone.
func (x *exchange) write(body []byte) {
	to := x.client()
	for chunk := range slices.Chunk(body, largeBuffer) {
		if err := to.write(chunk, false); err != nil {
			return
		}
	}
}

// client writes a response to the client.
type client struct {
	x       *exchange
	control *http.ResponseController
	timeout time.Duration
	armed   time.Time // when the write deadline was last set
	gone    bool
}

func (x *exchange) client() client {
	return client{x: x, control: http.NewResponseController(x.w), timeout: x.writeTimeout}
}

// errGone says that the client has left.
var errGone = errors.New("the client disconnected")

// write sends bytes to the client, and flushes them if flush is set. A client that accepts nothing until the timeout counts as gone.
func (c *client) write(b []byte, flush bool) error {
	if c.gone {
		return errGone
	}

	if now := time.Now(); now.Sub(c.armed) > time.Second {
		// An error means that the server supports no deadlines.
		_ = c.control.SetWriteDeadline(now.Add(c.timeout))
		c.armed = now
	}

	n, err := c.x.w.Write(b)
	c.x.bytes += int64(n)
	if err == nil && flush {
		err = c.control.Flush()
	}
	if err != nil {
		c.gone = true
		c.x.clientLeft = true
		return errGone
	}
	return nil
}
