package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

var llamaServerKind = &kind{
	id: cluster.LlamaServer, name: "llama-server", defaultURL: "http://127.0.0.1:8080",
	reuse: reuseNone, // it announces that it keeps a connection, and closes it after each stream
	can:   cluster.Abilities{TellsContext: true, StreamsTools: true, Charset: true, CheapSeed: true, Continues: cluster.ByPrefill},
	probe: (*Engine).probeLlamaServer, describe: (*Engine).describeLlamaServer,
	start: (*Engine).startLlamaServer, servesFiles: true,
}

// errLoading: a llama-server accepts no requests until it has loaded its model.
var errLoading = errors.New("loading its model")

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
		return fmt.Errorf("ask engine for /health: status %d, no %s at %s", status, e.kind().name, e.Where())
	}
	return nil
}

func (e *Engine) describeLlamaServer(ctx context.Context, s *Status) error {
	body, err := e.get(ctx, "/props")
	if err != nil {
		return err
	}
	props := gjson.ParseBytes(body)
	s.Engine.Version = plaintext.Cut(props.Get("build_info").String(), maxVersion)
	s.Slots = int(props.Get("total_slots").Int())
	for i, l := range s.Loaded {
		s.Loaded[i].ContextLength = cmp.Or(l.ContextLength, int(props.Get("default_generation_settings.n_ctx").Int()))
	}
	return nil
}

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
		return nil, nil, fmt.Errorf("%w in %s: put a model there, or name its folder in engine.models_dir", errNoModels, models)
	case len(files) == 1:
		name := strings.TrimSuffix(files[0], modelSuffix) // without an alias, the model's name would be the whole path
		return append(args, "--model", filepath.Join(models, files[0]), "--alias", name), env, nil
	}
	e.multiModel.Store(true)
	return append(args, "--models-dir", models), env, nil
}
