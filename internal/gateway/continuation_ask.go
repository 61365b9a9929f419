package gateway

import (
	"context"
	"encoding/json"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// render asks an engine for the prompt that its template produces for a request.
func (r *resumer) render(ctx context.Context, lease *cluster.Lease, path string, body rawjson.Pieces) (resume.Rendering, error) {
	most := int64(len(r.req.text))*5/4 + renderingMargin
	text, err := r.fetch(ctx, lease, r.question(path, body), most, most)
	if err != nil {
		return resume.Rendering{}, err
	}
	if r.onLoaded != nil {
		r.onLoaded()
	}
	return resume.ReadRendering(text)
}

// askForContext returns the context of /api/generate for a response that the gateway has ended itself, or nil. The engine has the prompt and
// the text in its KV cache.
func (r *resumer) askForContext(lease *cluster.Lease, prompt rawPrompt, whole resume.Response) []byte {
	whole, hasContext := resume.ToContext(whole, prompt.facts)
	if !hasContext {
		return nil
	}

	var reply []byte
	body, err := prompt.continued(whole)
	if err == nil {
		reply, err = r.fetch(r.x.ctx, lease, r.derived(dialect.GenerateRoute, body), maxRecord, -1)
	}
	if err != nil {
		r.g.deps.Log.Warn("cannot get the context of a response; ending it without one", "id", r.x.id, "node", lease.Name(), "why", err)
	}
	return contextIn(reply)
}

// contextIn returns a copy of the context in a record of /api/generate, or nil.
func contextIn(record []byte) []byte {
	tokens := gjson.GetBytes(record, "context")
	if !tokens.IsArray() {
		return nil
	}
	return []byte(tokens.Raw)
}

// renderingMargin is the allowance in bytes for the model's template and system prompt. A rendered prompt that exceeds
// the request by more than a quarter plus this margin, for example because of many escapes, takes too much memory. The
// response is then regenerated from the beginning.
const renderingMargin = 1 << 20

// fetch is Gateway.fetch for a leased engine. It sets a timeout that allows for a load if one may be needed, and passes
// on the length of the client's prompt.
func (r *resumer) fetch(ctx context.Context, lease *cluster.Lease, req *request, most, expected int64) ([]byte, error) {
	length, within := r.x.lengthOn(lease), local.LoadTimeout
	loaded, isLoaded := lease.LoadedModel(r.req.Key())
	mayGrow := local.ChoosesWindows(lease.Target, r.req.Key()) && cluster.Outgrows(length.Likely, req.MaxTokens, loaded.ContextLength)
	if isLoaded && !mayGrow {
		within = r.g.cfg().Resume.Wait
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()

	text, fit, err := r.g.fetch(ctx, r.x, lease.Target, req.withLength(length), most, expected)
	if err == nil {
		r.noteTruncation(fit)
	}
	return text, err
}

// noteTruncation records whether one of the resumer's requests has lost a part of the prompt.
func (r *resumer) noteTruncation(fit local.Fit) {
	if r.x.losesPrompt(fit, r.neededWindow) {
		r.truncatedTo = fit.Window
	}
}

// maxShown bounds the response of /api/show. A model's vocabulary takes some megabytes.
const maxShown = 64 << 20

// facts returns what resume must know about a node's engine and model.
func (r *resumer) facts(ctx context.Context, lease *cluster.Lease) (resume.Facts, error) {
	facts, err := r.modelFacts(ctx, lease)
	facts.Version = lease.Engine.Version
	return facts, err
}

// modelFacts returns the facts that all replicas of a model share. An Ollama is asked once for each digest.
func (r *resumer) modelFacts(ctx context.Context, lease *cluster.Lease) (resume.Facts, error) {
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
		text, err := r.fetch(ctx, lease, r.question("/api/show", rawjson.Pieces{body}), maxShown, -1)
		if err != nil {
			return resume.Facts{}, err
		}
		facts, more, err := resume.ReadShow(text)
		if err != nil {
			return resume.Facts{}, err
		}
		if !more || verbose {
			if !lease.IsFallback() { // a provider's facts must not be cached for own engines
				r.g.shown.Store(model.Digest, facts)
			}
			return facts, nil
		}
	}
	return resume.Facts{}, nil // not reached
}
