package gateway

import (
	"bytes"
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

// To resume an interrupted response on another engine, the gateway must know that engine's model and chat template. This file has the
// side requests that find these out.

// render asks an engine for the prompt that its template produces for a request.
func (r *resumer) render(ctx context.Context, lease *cluster.Lease, path string, body rawjson.Pieces) (resume.Rendering, error) {
	limit := int64(len(r.req.text))*5/4 + renderingMargin
	text, err := r.fetch(ctx, lease, r.sideRequest(path, body), limit, limit)
	if err != nil {
		return resume.Rendering{}, err
	}

	if r.onLoaded != nil {
		r.onLoaded()
	}
	return resume.ReadRendering(text)
}

// askForContext returns the field "context" of /api/generate, the token IDs of prompt and response, or nil. It is for a response that the
// gateway has ended itself.
func (r *resumer) askForContext(ctx context.Context, lease *cluster.Lease, prompt rawPrompt, whole resume.Response) []byte {
	whole, hasContext := resume.ToContext(whole, prompt.facts)
	if !hasContext {
		return nil
	}

	var reply []byte
	body, err := prompt.continued(whole)
	if err == nil {
		reply, err = r.fetch(ctx, lease, r.promptRequest(dialect.GenerateRoute, body), maxRecord, unknownLength)
	}
	if err != nil {
		r.g.deps.Log.Warn("cannot get the context of a response", "id", r.x.id, "node", lease.Name(), "why", err)
	}

	// An Ollama generates at least one token. Unless that has ended the response, it is in the context, but the client does not have it.
	tokens := contextIn(reply)
	generated := gjson.GetBytes(reply, "response").Str + gjson.GetBytes(reply, "thinking").Str
	if last := bytes.LastIndexByte(tokens, ','); last >= 0 && generated != "" {
		return append(tokens[:last], ']')
	}
	return tokens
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

// fetch sends a side request to a leased engine, and returns a body of up to limit bytes. A prompt that is too long for the engine gets
// a rescue, as the client's own would.
func (r *resumer) fetch(ctx context.Context, lease *cluster.Lease, req *request, limit, expected int64) ([]byte, error) {
	length := local.Length{Most: lease.Context.MostTokens, IfTooLong: r.x.firstOverflow(lease)}
	for {
		// The timeout allows for a load, unless the model is already loaded with a window that may be large enough.
		timeout := local.LoadTimeout
		if _, isLoaded := lease.LoadedModel(r.req.Key()); isLoaded && length.Least == 0 {
			timeout = r.g.cfg().Resume.Wait
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		text, fit, err := r.g.fetch(ctx, r.x, lease.Target, req.withLength(length), limit, expected)
		cancel()

		if err == nil {
			r.noteTruncation(fit)
		}
		if fit.RefusedTokens == 0 || length.IfTooLong == local.LeaveToEngine {
			return text, err
		}
		length = afterRefusal(length, fit)
	}
}

// noteTruncation records whether one of the resumer's requests has lost a part of the prompt.
func (r *resumer) noteTruncation(fit local.Fit) {
	if r.x.losesPrompt(fit, r.neededWindow) {
		r.truncatedTo = fit.Window
	}
}

// maxShowBytes bounds the response of /api/show. A model's vocabulary takes some megabytes.
const maxShowBytes = 64 << 20

// facts returns what package resume must know about a node's engine and model.
func (r *resumer) facts(ctx context.Context, lease *cluster.Lease) (resume.Facts, error) {
	facts, err := r.modelFacts(ctx, lease)
	facts.IsSupported = lease.Engine.OllamaRelease() != "" && !lease.Engine.IsOutdated()
	facts.TruncatesAlways = lease.Engine.PredatesFitting()
	return facts, err
}

// modelFacts returns the facts that all replicas of a model share. An Ollama is asked once for each digest.
func (r *resumer) modelFacts(ctx context.Context, lease *cluster.Lease) (resume.Facts, error) {
	model, _ := lease.Model(r.req.Key())
	// Only an Ollama, which continues a response by rendering its prompt, has more to tell.
	if continues := lease.Engine.Can().Continues; continues != cluster.ByRendering {
		return resume.Facts{Continues: continues}, nil
	}
	if known, ok := r.g.modelFacts.Load(model.Digest); ok && model.Digest != "" {
		return known.(resume.Facts), nil
	}

	// The timeout is short, because /api/show does not load the model.
	ctx, cancel := context.WithTimeout(ctx, max(r.g.cfg().Resume.Wait, time.Second))
	defer cancel()
	facts, needsVerbose, err := r.showModel(ctx, lease, false)
	if err == nil && needsVerbose {
		facts, _, err = r.showModel(ctx, lease, true)
	}
	if err != nil {
		return resume.Facts{}, err
	}

	// What a fallback provider says must not be applied to the cluster's own engines.
	if !lease.IsFallback() {
		r.g.modelFacts.Store(model.Digest, facts)
	}
	return facts, nil
}

// showModel reads a model's facts from /api/show. needsVerbose says that some of them are only in the verbose response.
func (r *resumer) showModel(ctx context.Context, lease *cluster.Lease, verbose bool) (facts resume.Facts, needsVerbose bool, err error) {
	body, err := json.Marshal(map[string]any{"model": r.req.Model, "verbose": verbose})
	if err != nil {
		return resume.Facts{}, false, err
	}
	text, err := r.fetch(ctx, lease, r.sideRequest("/api/show", rawjson.Pieces{body}), maxShowBytes, unknownLength)
	if err != nil {
		return resume.Facts{}, false, err
	}
	return resume.ReadShow(text)
}
