package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

const (
	llamaServerURL      = "http://127.0.0.1:8080"
	newerLlamaServerURL = "http://127.0.0.1:9931" // since October 2026
	// maxAskedModels limits for how many of a router's loaded models the node requests /props.
	maxAskedModels = 32
)

// llamaServerKind is llama.cpp's server. It either serves one model, or is a router, which starts another server for each loaded model.
var llamaServerKind = &kind{
	id:         cluster.LlamaServer,
	name:       "llama-server",
	usualURL:   llamaServerURL,
	defaultURL: llamaServerURL,
	newerURL:   newerLlamaServerURL,
	// The server announces that it keeps a connection, but closes it after each stream.
	reuse: reuseNone,
	can: cluster.Abilities{
		TellsContext:  true,
		StreamsTools:  true,
		IgnoresSuffix: true,
		Charset:       true,
		CheapSeed:     true,
		Continues:     cluster.ByPrefill,
		Profile:       llamaServerProfile,
	},
	recognize:         (*Engine).isLlamaServer,
	probe:             (*Engine).probeLlamaServer,
	probedEverySecond: true,
	describe:          (*Engine).describeLlamaServer,
	start:             (*Engine).startLlamaServer,
	servesFiles:       true,
	runnerOf:          (*Engine).runnerOfLlamaServer,
}

// errLoading means that a llama-server is still loading its model, and accepts no requests until then.
var errLoading = errors.New("loading its model")

// saysLoading reports whether a response is that of a llama-server which is still loading its model.
func saysLoading(status int, body []byte) bool {
	return status == http.StatusServiceUnavailable && gjson.GetBytes(body, "error.message").Str == "Loading model"
}

func (e *Engine) isLlamaServer(ctx context.Context, list listing) (bool, error) {
	if list.ownedBy("llamacpp") {
		return true, nil
	}
	if e.onInternet.Load() {
		return false, nil
	}

	// A router without models can be recognized only by its /props.
	props, err := e.getOptional(ctx, "/props")
	return props.Get("build_info").Exists(), err
}

func (e *Engine) probeLlamaServer(ctx context.Context, _ bool) (*Status, error) {
	if err := e.checkLoading(ctx); err != nil {
		return nil, err
	}
	return e.probeV1(ctx)
}

// checkLoading returns errLoading while a llama-server is loading its model.
func (e *Engine) checkLoading(ctx context.Context) error {
	status, err := e.statusOf(ctx, http.MethodGet, "/health")
	switch {
	case err != nil:
		return err
	case status == http.StatusServiceUnavailable:
		return errLoading
	case status != http.StatusOK:
		return newProbeError(ErrNoEngine, "query the engine's /health: status %d, no %s at %s", status, e.kind().name, e.Where())
	}
	return nil
}

// describeLlamaServer adds the server's version and slots and the capabilities of its models to a new Status.
func (e *Engine) describeLlamaServer(ctx context.Context, s *Status) error {
	body, err := e.get(ctx, "/props")
	if err != nil {
		return err
	}
	serverProps := gjson.ParseBytes(body)
	s.Engine.Version = serverProps.Get("build_info").String()
	s.Slots = int(serverProps.Get("total_slots").Int())

	for i := range s.Models {
		m := &s.Models[i]
		loadedIndex := slices.IndexFunc(s.Loaded, func(l cluster.Loaded) bool { return l.Name == m.Name })
		isLoaded := loadedIndex >= 0

		// Only a router lists a status for each model. It has the arguments of that model's server.
		var props gjson.Result
		if status := gjson.GetBytes(m.V1, "status"); status.Exists() {
			describeFromArgs(m, status.Get("args"))
			if isLoaded && loadedIndex < maxAskedModels {
				// An error is ignored, because the model may have been unloaded just now.
				props, _ = e.getOptional(ctx, "/props?autoload=false&model="+url.QueryEscape(m.Name))
				m.Slots = cmp.Or(int(props.Get("total_slots").Int()), m.Slots)
			}
		} else {
			props = serverProps
			m.Embeds = slices.Contains(s.Engine.Routes, dialect.EmbeddingsRoute)
		}

		template := props.Get("chat_template").Str
		m.Thinks = strings.Contains(template, "<think>") || strings.Contains(template, "enable_thinking")
		m.Tools = props.Get("chat_template_caps.supports_tool_calls").Bool()
		m.OwnSeed = mayHaveSeed(props)
		m.Vision = m.Vision || props.Get("modalities.vision").Bool()
		if isLoaded && s.Loaded[loadedIndex].ContextLength == 0 {
			s.Loaded[loadedIndex].ContextLength = int(props.Get("default_generation_settings.n_ctx").Int())
		}
	}
	return nil
}

// describeFromArgs completes a router's model from the arguments with which the router starts its server.
func describeFromArgs(m *cluster.Model, args gjson.Result) {
	m.Slots = numberAfter(args, "--parallel")
	m.Embeds = hasWord(args, "--embeddings")
	trained := int(gjson.GetBytes(m.V1, "context_length").Int())
	m.Context = contextIn(args, trained)
}

// contextIn returns the context window that a router's arguments give each slot of a model, or 0 if they leave that to the server.
// trained is the model's own limit, or 0 if that is unknown.
func contextIn(args gjson.Result, trained int) int {
	tokens := cmp.Or(numberAfter(args, "--ctx-size"), numberAfter(args, "-c"))
	if slots := numberAfter(args, "--parallel"); slots > 1 && !hasWord(args, "--kv-unified") {
		tokens /= slots
	}
	limit := cmp.Or(trained, maxContext)
	return max(0, min(tokens, limit))
}

// numberAfter returns the number that follows a flag in a JSON list of arguments, or 0.
func numberAfter(args gjson.Result, flag string) int {
	all := args.Array()
	i := slices.IndexFunc(all, func(a gjson.Result) bool { return a.Str == flag })
	if i >= 0 && i+1 < len(all) {
		return int(all[i+1].Int())
	}
	return 0
}

// startLlamaServer returns the arguments and the environment for a llama-server that serves the folder models. If the folder has several
// models, the server runs as a router.
func (e *Engine) startLlamaServer(addr, models string) (args, env []string, err error) {
	e.multiModel.Store(false)
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, nil, err
	}
	args = []string{"--host", host, "--port", port}
	if e.cfg.APIKey != "" {
		env = []string{"LLAMA_API_KEY=" + string(e.cfg.APIKey)}
	}

	files, err := modelFiles(models)
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("list models: %w", err)
	case len(files) == 0:
		return nil, nil, fmt.Errorf("%w in %s: put a model there, or set engine.models_dir to the folder that contains one",
			errNoModels, models)
	case len(files) == 1:
		// Without an alias, the model's name would be the whole path.
		name := strings.TrimSuffix(files[0], modelSuffix)
		return append(args, "--model", filepath.Join(models, files[0]), "--alias", name), env, nil
	}

	e.multiModel.Store(true)
	return append(args, "--models-dir", models), env, nil
}
