package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/bounded"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// The limits of a response to a probe.
const (
	maxProbeBody = 16 << 20 // bytes
	maxListed    = 10_000   // models
	maxVersion   = 200      // bytes; a longer version is cut
	// maxProbeNesting leaves room, because the descriptions of models become parts of the node's own messages.
	maxProbeNesting = bounded.Nesting / 2
)

// answers are the engine's responses to the last probe. While they stay the same, Status does too.
type answers struct {
	version, tags, ps []byte
	listed            []listedModel // instead of them, by an engine that is no Ollama; nil: not known
}

// probe asks the engine for its models. It returns nil if nothing has changed.
func (e *Engine) probe(ctx context.Context, full bool) (*Status, error) {
	switch {
	case e.cfg.Kind == cluster.Ollama:
		return e.probeOllama(ctx, full)
	case e.cfg.Kind == cluster.OpenAI && !full && e.lastAnswers.listed != nil:
		return nil, nil // the server may belong to somebody else, so do not ask every second
	}
	return e.probeV1(ctx)
}

// probeOllama asks an Ollama for its version, its models and the loaded ones.
func (e *Engine) probeOllama(ctx context.Context, full bool) (*Status, error) {
	var now answers
	var err error
	if now.ps, err = e.get(ctx, "/api/ps"); err != nil {
		if timedOut(err) && e.answersAtOnce(ctx) {
			return nil, nil // an Ollama does not answer /api/ps while it loads a model with MLX
		}
		return nil, err
	}
	if !full && bytes.Equal(now.ps, e.lastAnswers.ps) {
		return nil, nil
	}
	if now.version, err = e.get(ctx, "/api/version"); err != nil {
		return nil, err
	}
	version := plaintext.Cut(gjson.GetBytes(now.version, "version").String(), maxVersion)
	if version == "" {
		return nil, fmt.Errorf("read engine version: no Ollama at %s", e.Where())
	}
	if now.tags, err = e.get(ctx, "/api/tags"); err != nil {
		return nil, err
	}
	if bytes.Equal(now.version, e.lastAnswers.version) && bytes.Equal(now.tags, e.lastAnswers.tags) && bytes.Equal(now.ps, e.lastAnswers.ps) {
		return nil, nil
	}
	list, err := e.get(ctx, "/v1/models")
	if err != nil {
		return nil, err
	}
	e.lastAnswers = now
	return &Status{
		Engine: cluster.Engine{Kind: e.cfg.Kind, Version: version, Condition: cluster.EngineReady},
		Models: e.ollamaModels(now.tags, list), Loaded: e.ollamaLoaded(now.ps),
	}, nil
}

// ollamaModels reads /api/tags and /v1/models. The result is not nil, so that JSON has [] and not null.
func (e *Engine) ollamaModels(tags, list []byte) []cluster.Model {
	v1 := map[string]json.RawMessage{}
	for _, m := range gjson.GetBytes(list, "data").Array() {
		v1[m.Get("id").String()] = json.RawMessage(m.Raw)
	}
	models := []cluster.Model{}
	for _, m := range gjson.GetBytes(tags, "models").Array() {
		name := m.Get("name").String()
		if e.deps.Hidden(name) {
			continue
		}
		models = append(models, cluster.Model{
			Name: name, Thinks: hasWord(m.Get("capabilities"), "thinking"), Digest: digestField(m), Size: m.Get("size").Int(), ModifiedAt: timeField(m, "modified_at"),
			Runner: cluster.RunnerOf(json.RawMessage(m.Raw)), Tags: json.RawMessage(m.Raw), V1: v1[name],
		})
	}
	return models
}

// ollamaLoaded reads /api/ps, whose order is random. The result is not nil.
func (e *Engine) ollamaLoaded(ps []byte) []cluster.Loaded {
	loaded := []cluster.Loaded{}
	for _, m := range gjson.GetBytes(ps, "models").Array() {
		name := m.Get("name").String()
		if e.deps.Hidden(name) {
			continue
		}
		loaded = append(loaded, cluster.Loaded{
			Name: name, Digest: digestField(m), ContextLength: int(m.Get("context_length").Int()),
			Size: m.Get("size").Int(), VRAM: m.Get("size_vram").Int(), ExpiresAt: timeField(m, "expires_at"), PS: json.RawMessage(m.Raw),
		})
	}
	slices.SortFunc(loaded, func(a, b cluster.Loaded) int { return strings.Compare(a.Name, b.Name) })
	return loaded
}

// answersAtOnce reports whether an Ollama answers a request that does not need its scheduler.
func (e *Engine) answersAtOnce(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := e.get(ctx, "/api/version")
	return err == nil
}

// hasWord reports whether a JSON list contains a word.
func hasWord(list gjson.Result, word string) bool {
	return slices.ContainsFunc(list.Array(), func(w gjson.Result) bool { return w.Str == word })
}

func digestField(m gjson.Result) string {
	return strings.TrimPrefix(m.Get("digest").String(), "sha256:")
}

// timeField returns a time in a JSON object, or the zero time if the field is missing or invalid.
func timeField(m gjson.Result, field string) time.Time {
	at, err := time.Parse(time.RFC3339Nano, m.Get(field).String())
	if year := at.UTC().Year(); err != nil || year < 1 || year > 9999 { // such a time cannot be marshalled to JSON
		return time.Time{}
	}
	return at.UTC()
}

// get returns the body of a route that must answer 200 with JSON. Each request has its own timeout, because a slow disk
// makes all of them slow.
func (e *Engine) get(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://engine"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := e.send(r)
	if err != nil {
		return nil, fmt.Errorf("ask engine for %s: %w", path, err)
	}
	defer resp.Body.Close()
	body, err := readProbeBody(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read engine's %s: %w", path, err)
	}
	if resp.Header.Get("X-Ollamamax-Node") != "" {
		return nil, fmt.Errorf("ask engine for %s: %s is an OllamaMax node, not an engine: set --engine-url to the engine itself", path, e.Where())
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return nil, fmt.Errorf("ask engine for %s: status %d: give engine.api_key the key that %s asks for", path, resp.StatusCode, e.Where())
	}
	if resp.StatusCode != http.StatusOK || !json.Valid(body) {
		return nil, fmt.Errorf("ask engine for %s: status %d, no %s at %s", path, resp.StatusCode, e.kindName(), e.Where())
	}
	e.noteAnswer()
	return body, nil
}

// readProbeBody reads a response to a probe, unless it is past a limit.
func readProbeBody(r io.Reader) ([]byte, error) {
	body, err := bounded.ReadAll(r, maxProbeBody)
	if err != nil {
		return nil, err
	}
	if err := bounded.CheckJSON(body, maxProbeNesting); err != nil {
		return nil, err
	}
	if max(gjson.GetBytes(body, "models.#").Int(), gjson.GetBytes(body, "data.#").Int()) > maxListed {
		return nil, bounded.TooMany(maxListed, "models")
	}
	return body, nil
}

// kindName returns the kind of server for a person.
func (e *Engine) kindName() string {
	switch e.cfg.Kind {
	case cluster.Ollama:
		return "Ollama"
	case cluster.OpenAI:
		return "OpenAI-compatible server"
	}
	return string(e.cfg.Kind)
}
