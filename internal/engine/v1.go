package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// v1Routes are the /v1 routes whose requests name a model and need a slot.
var v1Routes = []string{"/v1/chat/completions", "/v1/completions", "/v1/embeddings", "/v1/responses", "/v1/messages", "/v1/audio/transcriptions"}

// listedModel has the relevant fields of an element of /v1/models. Others, such as "created" and vLLM's permission ids,
// differ in each response.
type listedModel struct {
	id      string
	size    int64 // bytes; 0 means unknown
	context int   // greatest length of a request in tokens; 0 means unknown
	loaded  bool
}

// probeV1 asks a llama-server or another OpenAI-compatible server for its models. If they have changed, it also asks for the routes.
func (e *Engine) probeV1(ctx context.Context) (*Status, error) {
	list, err := e.get(ctx, "/v1/models")
	if err != nil {
		return nil, err
	}
	if !gjson.GetBytes(list, "data").IsArray() {
		return nil, fmt.Errorf("read engine's /v1/models: no %s at %s", e.kind().name, e.Where())
	}
	entries := gjson.GetBytes(list, "data").Array()
	now := make([]listedModel, 0, len(entries))
	for _, m := range entries {
		now = append(now, readListedModel(m))
	}
	if e.lastAnswers.listed != nil && slices.Equal(now, e.lastAnswers.listed) {
		return nil, nil
	}
	k := e.kind()
	next := &Status{Engine: k.ready()}
	next.Engine.Folder = e.Folder() != ""
	if next.Engine.Routes, err = e.routes(ctx); err != nil {
		return nil, err
	}
	for i, m := range now {
		next.Models = append(next.Models, cluster.Model{Name: m.id, Size: m.size, V1: json.RawMessage(entries[i].Raw)})
		if m.loaded {
			next.Loaded = append(next.Loaded, cluster.Loaded{Name: m.id, ContextLength: m.context})
		}
	}
	if k.can.Continues == cluster.ByRepeating && cluster.ReadsContinueFlag(next.Models) {
		next.Engine.Abilities = &cluster.Abilities{Continues: cluster.ByFlag}
	}
	if k.describe != nil {
		if err := k.describe(e, ctx, next); err != nil {
			return nil, err
		}
	}
	e.lastAnswers = answers{listed: now}
	return next, nil
}

// readListedModel reads an element of /v1/models. A llama-server with several models says for each whether it is
// loaded. All other servers list only loaded models.
func readListedModel(m gjson.Result) listedModel {
	status := m.Get("status.value").String()
	return listedModel{
		id: m.Get("id").String(), size: m.Get("meta.size").Int(), loaded: status == "" || status == "loaded",
		context: int(cmp.Or(m.Get("meta.n_ctx").Int(), m.Get("max_model_len").Int())), // llama-server's, vLLM's
	}
}

// routes returns the v1Routes that the engine serves. They depend on its version, its flags and its model. routes sends an
// empty request to each of them. That starts no work: an engine that has the route answers that the request is malformed.
func (e *Engine) routes(ctx context.Context) ([]string, error) {
	var have []string
	for _, path := range v1Routes {
		status, err := e.statusOf(ctx, http.MethodPost, path)
		if err != nil {
			return nil, err
		}
		if status != http.StatusNotFound && status != http.StatusMethodNotAllowed && status != http.StatusNotImplemented {
			have = append(have, path)
		}
	}
	return have, nil
}

// statusOf returns the status of the engine's response to a request without a body.
func (e *Engine) statusOf(ctx context.Context, method, path string) (int, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://engine"+path, nil)
	if err != nil {
		return 0, err
	}
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/json")
	}
	resp, err := e.send(r)
	if err != nil {
		return 0, fmt.Errorf("ask engine for %s: %w", path, err)
	}
	return resp.StatusCode, resp.Body.Close()
}
