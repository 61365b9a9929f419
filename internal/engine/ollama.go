package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// DefaultURL is the default address of an Ollama.
const DefaultURL = "http://127.0.0.1:11434"

var ollamaKind = &kind{
	id: cluster.Ollama, name: "Ollama", usualURL: DefaultURL, defaultURL: DefaultURL, reuse: reuseAll, hangsOnDisconnect: true,
	can: cluster.Abilities{
		AnyRoute:   true,
		Stores:     true,
		Cloud:      true,
		TellsSizes: true,
		Truncates:  true,
		CheapSeed:  true,
		Queues:     true,
		Continues:  cluster.ByRendering,
	},
	recognize: (*Engine).isOllama, probe: (*Engine).probeOllama, probedEverySecond: true, runnerOf: (*Engine).runnerOfOllama,
	start: func(_ *Engine, addr, models string) (args, env []string, err error) {
		return []string{"serve"}, []string{"OLLAMA_HOST=" + addr, "OLLAMA_MODELS=" + models}, nil
	},
}

// isOllama recognizes an Ollama by three signs: all of its models have a tag, and it serves both /api/version and /api/ps.
func (e *Engine) isOllama(ctx context.Context, list listing) (bool, error) {
	if !list.all(hasTag) {
		return false, nil
	}
	version, err := e.getOptional(ctx, "/api/version")
	if version.Get("version").Str == "" {
		return false, err
	}
	ps, err := e.getOptional(ctx, "/api/ps")
	return ps.Get("models").Exists(), err
}

// hasTag reports whether an element of /v1/models has a name with a tag.
func hasTag(model gjson.Result) bool { return strings.Contains(model.Get("id").Str, ":") }

// probeOllama asks an Ollama for its version, its models and the loaded ones.
func (e *Engine) probeOllama(ctx context.Context, full bool) (*Status, error) {
	var now probeResponses
	var err error
	if now.ps, err = e.get(ctx, "/api/ps"); err != nil {
		if timedOut(err) && e.respondsAtOnce(ctx) {
			return nil, nil // an Ollama does not answer /api/ps while it loads a model with MLX
		}
		return nil, err
	}
	restarts := e.restarts.Load()
	if restarts != e.Status().Engine.Restarts {
		e.lastResponses = probeResponses{}
	}
	if !full && bytes.Equal(now.ps, e.lastResponses.ps) {
		return nil, nil
	}
	if next := e.withNewExpiries(now.ps); next != nil && !full {
		e.lastResponses.ps = now.ps
		return next, nil
	}
	if now.version, err = e.get(ctx, "/api/version"); err != nil {
		return nil, err
	}
	version := plaintext.Cut(gjson.GetBytes(now.version, "version").String(), maxVersion)
	if version == "" {
		return nil, wrongResponse(ErrNoEngine, "read engine version: no Ollama at %s", e.Where())
	}
	if now.tags, err = e.get(ctx, "/api/tags"); err != nil {
		return nil, err
	}
	if bytes.Equal(now.version, e.lastResponses.version) && bytes.Equal(now.tags, e.lastResponses.tags) &&
		bytes.Equal(now.ps, e.lastResponses.ps) {
		return nil, nil
	}
	list, err := e.get(ctx, "/v1/models")
	if err != nil {
		return nil, err
	}
	now.routes, now.allRoutes = e.lastResponses.routes, e.lastResponses.allRoutes
	if !now.allRoutes || !bytes.Equal(now.version, e.lastResponses.version) {
		now.routes, now.allRoutes = e.extraRoutes(ctx, version)
	}
	next := &Status{Engine: e.kind().ready(), Models: e.ollamaModels(now.tags, list), Loaded: e.ollamaLoaded(now.ps)}
	next.Engine.Version, next.Engine.Routes = version, now.routes
	next.Engine.Restarts = restarts
	if !e.addShown(ctx, next.Models, next.Loaded) {
		now.tags = nil // so that the next full probe asks for the rest
	}
	e.lastResponses = now
	return next, nil
}

// extraRoutes returns the routes that this Ollama has and others lack. An Ollama answers 405 to a GET on a route that it has. The result
// is incomplete if it responds slowly, because clients' requests must not wait for this.
func (e *Engine) extraRoutes(ctx context.Context, version string) (have []string, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	numbers := make([]int, 3)
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &numbers[0], &numbers[1], &numbers[2]) // the rest stays 0
	speaks := slices.Compare(numbers, []int{0, 40, 8}) >= 0
	for _, r := range cluster.ModelRoutes {
		if !r.Extra {
			continue
		}
		status, _ := e.statusOf(ctx, http.MethodGet, r.Path) // a proxy may drop the request
		if status == http.StatusMethodNotAllowed || (speaks && r.Path == "/v1/audio/speech") {
			have = append(have, r.Path)
		}
	}
	return have, ctx.Err() == nil
}

// withNewExpiries returns the Status with a new /api/ps, if the same models are loaded as before; else nil. Each response moves an expiry,
// and that is no reason to read all lists again.
func (e *Engine) withNewExpiries(ps []byte) *Status {
	next, loaded := *e.Status(), e.ollamaLoaded(ps)
	same := slices.EqualFunc(next.Loaded, loaded, func(a, b cluster.Loaded) bool { return a.Name == b.Name && a.Digest == b.Digest })
	if !same || e.lastResponses.ps == nil || next.Engine.Condition != cluster.EngineReady {
		return nil
	}
	e.addBlobs(loaded)
	next.Models, next.Loaded = slices.Clone(next.Models), loaded // probe changes the lists of a new Status
	return &next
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
			Name: name, Thinks: hasWord(m.Get("capabilities"), "thinking"),
			Digest: digestField(m), Size: m.Get("size").Int(), ModifiedAt: timeField(m, "modified_at"),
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
	slices.SortFunc(loaded, func(a, b cluster.Loaded) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Digest, b.Digest)) // an updated model may be loaded twice
	})
	return loaded
}

// respondsAtOnce reports whether an Ollama answers a request that does not need its scheduler.
func (e *Engine) respondsAtOnce(ctx context.Context) bool {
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
