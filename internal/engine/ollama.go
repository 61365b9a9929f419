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
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// DefaultURL is the default address of an Ollama.
const DefaultURL = "http://127.0.0.1:11434"

var ollamaKind = &kind{
	id:                cluster.Ollama,
	name:              "Ollama",
	usualURL:          DefaultURL,
	defaultURL:        DefaultURL,
	reuse:             reuseAll,
	hangsOnDisconnect: true,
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
	recognize:         (*Engine).isOllama,
	probe:             (*Engine).probeOllama,
	probedEverySecond: true,
	runnerOf:          (*Engine).runnerOfOllama,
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

// probeOllama asks an Ollama for its version, its models and the loaded ones. It returns nil if nothing has changed. Unless full is set,
// it asks only for /api/ps as long as the same models stay loaded, or the model folder is watched.
func (e *Engine) probeOllama(ctx context.Context, full bool) (*Status, error) {
	ps, err := e.get(ctx, "/api/ps")
	if err != nil {
		// A healthy Ollama does not answer /api/ps while it loads a model with MLX.
		if timedOut(err) && e.respondsAtOnce(ctx) {
			return nil, nil
		}
		return nil, err
	}

	// After a restart, everything is read again.
	restarts := e.restarts.Load()
	if restarts != e.Status().Engine.Restarts {
		e.forgetResponses()
	}

	// A retry of /api/show cannot wait for a full probe, because a watched Ollama gets one only after a change.
	samePS := bytes.Equal(ps, e.lastResponses.ps)
	if !full && !e.hasShowToRetry() {
		if samePS {
			return nil, nil
		}
		if next := e.withLoaded(ps); next != nil {
			e.lastResponses.ps = ps
			return next, nil
		}
	}

	began := time.Now()
	responses := probeResponses{ps: ps}
	responses.version, err = e.get(ctx, "/api/version")
	if err != nil {
		return nil, err
	}
	version := plaintext.Cut(gjson.GetBytes(responses.version, "version").String(), maxVersion)
	if version == "" {
		return nil, newProbeError(ErrNoEngine, "read engine version: no Ollama at %s", e.Where())
	}

	responses.tags, err = e.getList(ctx, "/api/tags")
	if err != nil {
		return nil, err
	}
	sameVersion := bytes.Equal(responses.version, e.lastResponses.version)
	sameTags := bytes.Equal(responses.tags, e.lastResponses.tags)
	isUnchanged := sameVersion && sameTags && samePS
	if isUnchanged && !e.hasShowToRetry() {
		e.listedAt.Store(&began)
		return nil, nil
	}

	list, err := e.getList(ctx, "/v1/models")
	if err != nil {
		return nil, err
	}

	// The routes depend only on the version, so a complete list of them is reused.
	responses.routes = e.lastResponses.routes
	responses.hasGauges = e.lastResponses.hasGauges
	responses.allRoutes = e.lastResponses.allRoutes
	if !responses.allRoutes || !sameVersion {
		e.probeRoutes(ctx, version, &responses)
	}

	next := &Status{Engine: e.kind().ready(), Models: e.ollamaModels(responses.tags, list), Loaded: e.ollamaLoaded(ps)}
	next.Engine.Version = version
	next.Engine.Routes = responses.routes
	next.Engine.Emulated = e.emulatedRoutes(responses.routes)
	next.Engine.HasGauges = responses.hasGauges
	next.Engine.Restarts = restarts

	// If there was no time to ask /api/show about all models, the next full probe must see a change, so that it asks about the rest.
	complete := e.addShowDetails(ctx, next.Models, next.Loaded)
	next.shown = e.showCache
	if complete {
		e.listedAt.Store(&began)
	} else {
		e.listedAt.Store(new(time.Time))
		responses.tags = nil
	}
	e.lastResponses = responses
	return next, nil
}

// firstVersionWithSpeech is the version from which an Ollama is assumed to have /v1/audio/speech.
var firstVersionWithSpeech = []int{0, 40, 8}

// probeRoutes finds the routes that this Ollama has and others lack. The result is incomplete if it responds slowly, because clients'
// requests must not wait for this.
func (e *Engine) probeRoutes(ctx context.Context, version string, responses *probeResponses) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	_, err := e.Gauges(ctx)
	responses.hasGauges = err == nil
	responses.routes = e.extraRoutes(ctx, version)
	responses.allRoutes = ctx.Err() == nil
}

// extraRoutes returns the extra routes for clients that an Ollama has. It answers 405 to a GET on such a route.
func (e *Engine) extraRoutes(ctx context.Context, version string) (routes []string) {
	// The parts of the version that cannot be parsed stay 0.
	var major, minor, patch int
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch)
	hasSpeech := slices.Compare([]int{major, minor, patch}, firstVersionWithSpeech) >= 0

	for _, path := range dialect.Paths(dialect.Route.IsExtra) {
		// An error is ignored, because a proxy may drop the request.
		status, _ := e.statusOf(ctx, http.MethodGet, path)
		if status == http.StatusMethodNotAllowed || (hasSpeech && path == dialect.SpeechRoute) {
			routes = append(routes, path)
		}
	}
	return routes
}

// emulatedRoutes returns the routes for reranking that an Ollama lacks, and that its node emulates. An added Ollama has none, because
// a node keeps scoring copies only in its main engine.
func (e *Engine) emulatedRoutes(own []string) []string {
	if e.deps.Name != "" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(dialect.RerankRoutes), func(route string) bool { return slices.Contains(own, route) })
}

// withLoaded returns the Status updated from /api/ps alone, or nil if all lists must be read again. Ollama moves a model's expires_at after
// each response, which is no reason for that. Another loaded model is one, unless a watch reports new models: `ollama rm` begins with an
// unload, and a list at that moment would fail it on Windows.
func (e *Engine) withLoaded(ps []byte) *Status {
	next := *e.Status()
	loaded := e.ollamaLoaded(ps)
	same := slices.EqualFunc(next.Loaded, loaded, func(a, b cluster.Loaded) bool { return a.Name == b.Name && a.Digest == b.Digest })
	knowsModels := same || e.deps.Manifests.IsActive()
	if !knowsModels || e.lastResponses.ps == nil || next.Engine.Condition != cluster.EngineReady {
		return nil
	}

	e.addBlobs(loaded)
	next.Loaded = loaded
	// The list must not be shared with the published Status, because probe modifies the lists of a new one.
	next.Models = slices.Clone(next.Models)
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
			Name:       name,
			Thinks:     hasWord(m.Get("capabilities"), "thinking"),
			Digest:     digestField(m),
			Size:       m.Get("size").Int(),
			ModifiedAt: timeField(m, "modified_at"),
			Runner:     cluster.RunnerOf(json.RawMessage(m.Raw)),
			Tags:       json.RawMessage(m.Raw),
			V1:         v1[name],
		})
	}
	return models
}

// ollamaLoaded reads /api/ps. The result is sorted, because Ollama's order is random, and is not nil.
func (e *Engine) ollamaLoaded(ps []byte) []cluster.Loaded {
	loaded := []cluster.Loaded{}
	for _, m := range gjson.GetBytes(ps, "models").Array() {
		name := m.Get("name").String()
		if e.deps.Hidden(name) {
			continue
		}
		loaded = append(loaded, cluster.Loaded{
			Name:          name,
			Digest:        digestField(m),
			ContextLength: int(m.Get("context_length").Int()),
			Size:          m.Get("size").Int(),
			VRAM:          m.Get("size_vram").Int(),
			ExpiresAt:     timeField(m, "expires_at"),
			PS:            json.RawMessage(m.Raw),
		})
	}

	// The digest breaks ties, because the old and the new version of an updated model may both be loaded.
	slices.SortFunc(loaded, func(a, b cluster.Loaded) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Digest, b.Digest))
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
	// A time outside these years cannot be marshalled to JSON.
	if year := at.UTC().Year(); err != nil || year < 1 || year > 9999 {
		return time.Time{}
	}
	return at.UTC()
}
