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
	defer g.book(x)
	a.watch.stop()
	g.showUsableContext(req, a)
	_, listed := a.target.Model(req.Key())
	if a.err == io.EOF && (listed || a.resp.StatusCode != http.StatusNotFound) { // an unknown model changes no list
		g.refresh(x.ctx, req, a.target)
	}
	g.takeHeaders(x, req, a)
	x.noteFailure(a)
	a.readUsage(req)
	x.checkCount(a.outcome.PromptTokens)
	x.start(a.resp.StatusCode)
	g.copy(x, req, a)
}

// takeHeaders makes an attempt's response the client's, as far as its headers go.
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
	if isEntry(a.target) {
		x.takeEntryHeaders(a.resp.Header)
		x.keepModel(a)
		return
	}
	nameEngine(header, a.target)
	x.tellRelay(header, a.target, req)
	header["X-Request-Id"] = []string{x.id}
	g.noteVersion(header, req, a.target)
	x.noteTruncation(req, a)
	x.nameDropped(a.dropped)
}

// nameEngine sets the headers that tell the client which node and engine serve it.
func nameEngine(header http.Header, t cluster.Target) {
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
	var counts *dialect.UsageFinder // if readUsage has found none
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
		if a.n > 0 && to.write(a.bytes(), flush && a.err == nil) != nil {
			a.outcome.Result = cluster.Abandoned
			return // the client is gone
		}
		if a.err == io.EOF {
			return
		}
		if a.err != nil {
			a.outcome.Result = cluster.Abandoned
			x.aborted = x.ctx.Err() == nil
			x.clientLeft = !x.aborted
			if x.aborted {
				a.outcome.Result = cluster.Failed
				x.failure = "the connection to node " + a.target.Name() + " broke in the middle of the response: " + a.err.Error()
			}
			panic(http.ErrAbortHandler)
		}
		a.n, a.err = a.resp.Body.Read(*a.buf)
		if a.err == io.EOF {
			g.refresh(x.ctx, req, a.target)
		}
	}
}

// refresh reads the engine's lists again if the request has changed them. It does so before the client sees the end of the
// response, so that the client's next request finds the model created, deleted, loaded or unloaded.
func (g *Gateway) refresh(ctx context.Context, req *request, target cluster.Target) {
	if isEntry(target) || req.route.isUnknown() || target.IsFallback() {
		return
	}
	if !req.route.changes() && !req.has(dialect.NoKeepAlive) {
		_, loaded := target.LoadedModel(req.Key())
		if !req.route.infers() || loaded || cluster.CloudModel(req.Key()) { // an engine does not load cloud models
			return
		}
		if !req.Loads { // a client with a prompt wants its response, and rarely the lists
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
	x.tellFallback()
	x.status, x.first = status, time.Now()
	x.w.WriteHeader(status)
}

// write sends a whole body in pieces, each with its own timeout. It ignores that the client may be gone.
func (x *exchange) write(body []byte) {
	to := x.client()
	for piece := range slices.Chunk(body, largeBuffer) {
		if to.write(piece, false) != nil {
			return
		}
	}
}

// client writes a response to the client.
type client struct {
	x       *exchange
	control *http.ResponseController
	timeout time.Duration
	armed   time.Time
	gone    bool
}

func (x *exchange) client() client {
	return client{x: x, control: http.NewResponseController(x.w), timeout: x.writeTimeout}
}

// errGone says that the client has left.
var errGone = errors.New("the client disconnected")

// write sends bytes to the client, with flush at once. A client that accepts nothing until the timeout counts as gone.
func (c *client) write(b []byte, flush bool) error {
	if c.gone {
		return errGone
	}
	if now := time.Now(); now.Sub(c.armed) > time.Second {
		_ = c.control.SetWriteDeadline(now.Add(c.timeout)) // an error means that the server supports no deadlines
		c.armed = now
	}
	n, err := c.x.w.Write(b)
	c.x.bytes += int64(n)
	if err == nil && flush {
		err = c.control.Flush()
	}
	if err != nil {
		c.gone, c.x.clientLeft = true, true
		return errGone
	}
	return nil
}
