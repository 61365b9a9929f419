package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// An Ollama and a llama-server can save their KV cache if they are given a folder for it. This file configures that
// folder, and finds their runners.

// slotFolder records how the KV cache folder of a supervised engine was configured.
type slotFolder struct {
	environ []string // the engine's environment, without the variables that select the folder
	err     error    // why the folder could not be configured
}

// withSlotFolder returns the environment with which the engine saves into the node's folder, or environ itself if that is not possible.
func (e *Engine) withSlotFolder(environ []string) []string {
	if e.deps.SavesIn == "" {
		return environ
	}
	more, err := slotfolder.Prepare(e.deps.SavesIn, environ)
	if before := e.slotFolder.Swap(&slotFolder{environ, err}); err != nil && before == nil {
		e.deps.Log.Info("cannot enable the persistent KV cache for the engine", "why", err)
	}
	return append(environ[:len(environ):len(environ)], more...)
}

// CanSave reports whether the main engine is of a kind that can save its KV cache, and runs on this machine.
func (s *Set) CanSave() bool { return s.main.kind().runnerOf != nil && !s.main.onOtherMachine() }

// Savers are the engines that could save their KV cache.
type Savers struct {
	Started  []string // started by the node, with its folder
	Attached []string // a user has started them on this machine
	Err      error    // why a started engine has no folder
}

// Savers returns the engines that could save their KV cache. It creates the folder of the started ones again if somebody has deleted it,
// and renews the copy of a user's settings there.
func (s *Set) Savers() (found Savers) {
	all := []*Engine{s.main}
	for _, m := range s.members.Load().serving {
		all = append(all, m.Engine)
	}
	for _, e := range all {
		switch told := e.slotFolder.Load(); {
		case e.kind().runnerOf == nil:
		case e.cfg.Command == "" && !e.onOtherMachine():
			found.Attached = append(found.Attached, e.deps.Name)
		case told == nil:
		case told.err != nil:
			found.Err = told.err
		default:
			found.Started = append(found.Started, e.deps.Name)
			_, _ = slotfolder.Prepare(e.deps.SavesIn, told.environ) // after an error, the engine keeps its earlier settings
		}
	}
	return found
}

// Runner finds the process that runs a model in an engine. With load, a llama-server router loads the model first, because it takes no
// separate request for that.
func (s *Set) Runner(ctx context.Context, engine string, m cluster.Model, load bool, in runner.Folders) (*runner.Server, error) {
	e := s.find(engine)
	if e == nil || e.kind().runnerOf == nil {
		return nil, runner.ErrNotFound
	}
	query, err := e.kind().runnerOf(e, ctx, m, load)
	if err != nil {
		return nil, err
	}
	query.Parent, query.Transport, query.Folders = int(e.pid.Load()), toRunners, in
	return runner.Find(ctx, query)
}

// toRunners keeps no connection and uses no proxy.
var toRunners = &http.Transport{DisableKeepAlives: true}

// maxShown bounds the response of /api/show, in bytes.
const maxShown = 16 << 20

// forwardOnlyKeys finds a sliding window or a recurrent state in a model's metadata.
var forwardOnlyKeys = regexp.MustCompile(`"[^".]+\.(attention\.sliding_window":\s*[1-9]|ssm\.|shortconv\.)`)

var fromLine = regexp.MustCompile(`(?m)^FROM (.+?)\r?$`)

func (e *Engine) runnerOfOllama(ctx context.Context, m cluster.Model, _ bool) (runner.Query, error) {
	body, _ := json.Marshal(map[string]string{"model": m.Name}) // texts always marshal
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://engine/api/show", bytes.NewReader(body))
	if err != nil {
		return runner.Query{}, err
	}
	resp, err := e.send(r)
	if err != nil {
		return runner.Query{}, fmt.Errorf("query the engine's /api/show: %w", err)
	}
	defer resp.Body.Close()
	shown, err := bounded.ReadAll(resp.Body, maxShown)
	if err != nil {
		return runner.Query{}, fmt.Errorf("read the engine's /api/show: %w", err)
	}
	from := fromLine.FindStringSubmatch(gjson.GetBytes(shown, "modelfile").Str)
	if from == nil || !strings.HasPrefix(filepath.Base(from[1]), "sha256-") {
		return runner.Query{}, fmt.Errorf("%w: the engine does not report the model's file", runner.ErrNotFound)
	}
	info := gjson.GetBytes(shown, "model_info")
	return runner.Query{
		Path: from[1], AnyContext: info.Exists() && !strings.Contains(info.Raw, "original_context_length"),
		ForwardOnly: forwardOnlyKeys.MatchString(info.Raw),
		Weights:     func(time.Time) (string, error) { return m.Digest + " " + filepath.Base(from[1]), nil },
	}, nil
}

func (e *Engine) runnerOfLlamaServer(ctx context.Context, m cluster.Model, load bool) (runner.Query, error) {
	query, path := runner.Query{Key: string(e.cfg.APIKey)}, "/props"
	if isRouter := gjson.GetBytes(m.V1, "status").Exists(); isRouter {
		path = fmt.Sprintf("/props?autoload=%t&model=%s", load, url.QueryEscape(cmp.Or(m.Called, m.Name)))
	} else if base := e.baseURL.Load(); base != nil {
		query.Port = portOf(base)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://engine"+path, nil)
	if err != nil {
		return query, err
	}
	resp, err := e.send(r) // without a timeout, because it may load the model
	if err != nil {
		return query, fmt.Errorf("query the engine's /props: %w", err)
	}
	defer resp.Body.Close()
	props, err := readProbeBody(resp.Body)
	if query.Path = gjson.GetBytes(props, "model_path").Str; err != nil || query.Path == "" {
		return query, fmt.Errorf("%w: the engine does not report the model's file", runner.ErrNotFound)
	}
	query.Weights = func(started time.Time) (string, error) { return e.digests.Of(ctx, query.Path, started) }
	return query, nil
}
