package gateway

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A relay is the gateway of `ollamamax connect`. It runs outside the cluster, and treats the cluster's entry nodes as its engines. It runs
// the same failover loop, but only for a lost connection. An entry node has already scheduled, hedged and retried, so its errors are final,
// and its silence is no failure. The relay changes a body only for modelsHeader. Two headers give it what it needs to resume a response.

const (
	// seedHeader has the seed that a node is to use if it adds one, so that a second entry node adds the same.
	seedHeader = "X-Failover-Seed"
	// servedHeader carries a servedBy in the response to a request with seedHeader.
	servedHeader = "X-Ollamamax-Served"
	servedFormat = "%q %q %q"
)

// servedBy is the engine and the model behind an entry node's response.
type servedBy struct {
	continues cluster.Continuation
	digest    string
	route     string // on which the engine got the request
}

// behind returns a Target for an entry node that has the abilities of the engine behind it, so that the response is resumed by a method
// which that engine supports.
func (by *servedBy) behind(entry cluster.Target, model string) cluster.Target {
	// Like an Ollama, an entry node knows every spelling of a model's name, which is what Stores says.
	servedByOllama := by.continues == cluster.ByRendering
	can := cluster.Abilities{AnyRoute: servedByOllama, Stores: true, Continues: by.continues}
	node := *entry.Node
	node.Engine = &cluster.Engine{Product: entryProduct, Routes: []string{by.route}, Abilities: &can}
	node.Models = []cluster.Model{{Name: model, Digest: by.digest}}
	return node.Main()
}

// NewRelay returns the handler of a relay. It has no management API.
func NewRelay(ctx context.Context, log *slog.Logger, entries Entries) (http.Handler, error) {
	// Many resumes are allowed, because a laptop may change networks often, and no prompt can crash an entry node.
	cfg := Default()
	cfg.Resume.Attempts = 10
	g, err := New(cfg, relayDeps(ctx, Deps{Log: log, Registry: prometheus.NewRegistry()}, entries))
	if err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	catchAll := *unknown
	for _, rt := range append(routes(), &catchAll) {
		// The relay serves the root itself. `ollama` asks there first, with HEAD, and could not show the text of an error.
		if rt.path != "/{$}" {
			rt.serve = (*Gateway).relay
		}
		mux.Handle(rt.path, g.handler(rt))
	}
	return mux, nil
}

// relay sends a request to an entry node.
func (g *Gateway) relay(x *exchange) {
	req, err := g.readForRelay(x)
	if err != nil {
		g.fail(x, err)
		return
	}

	alive := x.keepAlive(req)
	defer alive.close()
	g.budget.earn()
	j := g.newJob(x, req)
	if err := j.run(); err != nil {
		g.fail(x, err)
	}
}

// readForRelay reads as much of a request as resuming needs.
func (g *Gateway) readForRelay(x *exchange) (*request, error) {
	switch {
	case x.route.isUnknown() && isWithheld(x.r.URL.Path):
		return nil, refuse(http.StatusNotFound,
			"this is `ollamamax connect`, which serves only the Ollama, OpenAI and Anthropic APIs: use the address of a node")
	case x.r.ContentLength == 0:
		return newDraft(x).done(), nil
	case x.route.isUnknown() || strings.HasPrefix(x.route.path, "/api/blobs/"):
		d := g.uploadDraft(x)
		d.delivery = inStream
		return d.done(), nil
	}

	body, err := g.readBody(x)
	if err != nil {
		return nil, err
	}
	d := newDraft(x)
	d.body = rawjson.Pieces{body}
	d.encoding = x.r.Header.Get("Content-Encoding")
	d.Infers = x.route.infers()
	if _, generates := dialect.FormOf(d.Path); !generates {
		// The response may be a stream, so it is passed on as it arrives.
		d.delivery = inStream
		return d.done(), nil
	}

	// If the body is invalid, the entry node reports what is wrong.
	reserve := func(more int64) error { return g.bodies.reserve(x, int64(len(body))+more, "") }
	if d.readJSON(x.r, body, reserve) == nil {
		// A response may be resumed on a route that does not read this header.
		if err := d.resolveModelsHeader(x.r.Header); err != nil {
			return nil, err
		}
	}
	d.Loads = dialect.DialectOf(d.Path) == dialect.OllamaDialect && !d.fields.HasPrompt()
	d.Translations = dialect.TranslationTargets(d.Path, d.has(dialect.RawPrompt))
	x.setModel(d.Model)
	x.r.Header.Set(seedHeader, strconv.Itoa(int(rand.Int32())))
	return d.done(), nil
}

// The next two functions run on the entry node, and not in the relay.

// seed returns the seed for a request that has none.
func (x *exchange) seed() int {
	if seed, err := strconv.ParseUint(x.r.Header.Get(seedHeader), 10, 31); err == nil {
		return int(seed)
	}
	return int(rand.Int32())
}

// setServedHeader sets servedHeader if the client is a relay.
func (x *exchange) setServedHeader(header http.Header, t cluster.Target, req *request) {
	if x.r.Header.Get(seedHeader) == "" {
		return
	}

	// The relay would ask for this digest again, but no engine of the cluster has a fallback provider's.
	model, _ := t.Model(req.Key())
	if t.IsFallback() {
		model.Digest = ""
	}
	route := cmp.Or(req.translatesFor(t.Engine), req.Path)
	header.Set(servedHeader, fmt.Sprintf(servedFormat, t.Engine.Can().Continues, model.Digest, route))
}

// takeEntryHeaders passes on the headers or trailers that an entry node has added.
func (x *exchange) takeEntryHeaders(from http.Header) {
	for key, values := range from {
		if strings.HasPrefix(key, "X-Ollamamax-") && key != servedHeader {
			x.w.Header()[key] = values
		}
	}

	// A request that resumes the response copies the client's headers, so the digest there keeps it on the same model.
	var by servedBy
	if _, err := fmt.Sscanf(from.Get(servedHeader), servedFormat, &by.continues, &by.digest, &by.route); err == nil {
		x.served = &by
		x.r.Header.Set(cluster.DigestHeader, by.digest)
	}
}

// passEntryError ends a stream with the entry node's own error records, if they have the client's format.
func (s *stream) passEntryError(e dialect.Event) {
	a := s.current
	if form, _ := dialect.FormOf(s.req.Path); a.form != form {
		s.fail(e.Message)
		return
	}

	// The error may take several records, so the body is read to its end.
	for a.err == nil {
		if err := a.readMore(); err != nil {
			break
		}
	}

	s.releaseHalf()
	s.sink.pass(a.unconsumed(), e)
	s.flush()
}
