package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// render asks an engine for the prompt that it would make of a request.
func (r *resumer) render(ctx context.Context, lease *cluster.Lease, path string, body rawjson.Pieces) (resume.Rendering, error) {
	most := int64(len(r.req.text))*5/4 + renderingMargin
	text, err := r.callEngine(ctx, lease, r.question(path, body), most, most)
	if err != nil {
		return resume.Rendering{}, err
	}
	return resume.ReadRendering(text)
}

// renderingMargin is the room for the model's template and system prompt. A prompt that grows by more than this and a quarter, as
// by many escapes, takes too much memory. Its answer is asked for again from the beginning.
const renderingMargin = 1 << 20

// callEngine sends a request of the gateway's own and returns the response's body. It takes no slot, but may wait until the
// model is loaded. The response may have most bytes; expected is as in readAll.
func (r *resumer) callEngine(ctx context.Context, lease *cluster.Lease, req *request, most, expected int64) ([]byte, error) {
	path, within := req.Path, loadTimeout
	if _, loaded := lease.LoadedModel(r.req.Key()); loaded {
		within = r.g.cfg().Resume.Wait
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	var resp *http.Response
	var err error
	if _, needsWindow := dialect.FormOf(path); needsWindow && lease.Node.ID == r.g.deps.View().Self {
		resp, _, err = r.g.sendToOwn(ctx, r.x, req, lease.Target, new(cluster.Outcome))
	} else {
		resp, err = r.g.sendTurn(r.x, req, lease.Target, r.g.outgoing(ctx, r.x, req), new(cluster.Outcome))
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := readAll(io.LimitReader(resp.Body, most+1), expected, 2*freeBody)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read response from %s: %w", path, err)
	case int64(len(text)) > most:
		return nil, fmt.Errorf("read response from %s: longer than %d bytes", path, most)
	case resp.Header.Get(RefusedHeader) != "" && lease.Node.ID != r.g.deps.View().Self:
		return nil, refusedError(resp.Header.Get(RefusedHeader))
	case resp.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("call %s: status %d: %.200s", path, resp.StatusCode, text)
	}
	return text, nil
}

// loadTimeout is how long a node may load a model to go on with an answer.
const loadTimeout = 10 * time.Minute

// maxShown bounds the response of /api/show. A model's vocabulary takes some megabytes.
const maxShown = 64 << 20

// facts returns what resume must know about a node's model. An Ollama is asked once for each digest.
func (r *resumer) facts(ctx context.Context, lease *cluster.Lease) (resume.Facts, error) {
	model, _ := lease.Model(r.req.Key())
	if way := lease.Engine.Can().Continues; way != cluster.ByRendering {
		return resume.Facts{Continues: way}, nil
	}
	if known, ok := r.g.shown.Load(model.Digest); ok && model.Digest != "" {
		return known.(resume.Facts), nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(r.g.cfg().Resume.Wait, time.Second)) // the engine need not load the model
	defer cancel()
	for _, verbose := range []bool{false, true} {
		body, err := json.Marshal(map[string]any{"model": r.req.Model, "verbose": verbose})
		if err != nil {
			return resume.Facts{}, err
		}
		text, err := r.callEngine(ctx, lease, r.question("/api/show", rawjson.Pieces{body}), maxShown, -1)
		if err != nil {
			return resume.Facts{}, err
		}
		facts, more, err := resume.ReadShow(text)
		if err != nil {
			return resume.Facts{}, err
		}
		if !more || verbose {
			if !lease.IsReserve() { // its word must not count for own engines
				r.g.shown.Store(model.Digest, facts)
			}
			return facts, nil
		}
	}
	return resume.Facts{}, nil // not reached
}

// factsOf returns what a conversion must know about an Ollama's model.
func (g *Gateway) factsOf(ctx context.Context, x *exchange, req *request, t cluster.Target) (resume.Facts, error) {
	return (&resumer{g: g, x: x, req: req}).facts(ctx, &cluster.Lease{Target: t})
}
