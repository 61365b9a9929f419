package workloads

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

type object = map[string]any

// nodes is a cluster of whole nodes, with gateways, mesh and failover.
type nodes struct {
	*draw
	t        *testing.T
	all      []*clustertest.Node
	requests sync.Map // by the digest with which their last message begins
}

func playNodes(t *testing.T, d *draw) (got result) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		engines, n := newEngines(d), &nodes{draw: d, t: t}
		n.all = c.Start(len(engines), func(s *clustertest.Setup) {
			e := engines[s.Index]
			s.Engine.Models, s.Engine.Context = nil, contextLength
			for _, m := range d.models {
				s.Engine.Models = append(s.Engine.Models, enginetest.Model{Name: m.name, Size: m.size, Digest: digestOf(m.name)})
			}
			s.WrapEngine = func(rest http.Handler) http.Handler { return n.engineAPI(e, rest) }
			if e.gpu {
				s.Machine = machinetest.New(s.Config.Node.Name, "linux", "amd64", 64).Disk(500).AMD("0x744c", e.memory, 0).System()
			}
		})
		got = d.play(engines, n)
	})
	return got
}

func digestOf(model string) string { return fmt.Sprintf("%064x", model) }

func (n *nodes) setPower(i int, on bool) {
	if !on {
		n.all[i].PowerOff()
	} else if err := n.all[i].TryStart(); err != nil {
		n.t.Error(err)
	}
}

func (n *nodes) ask(r *request) bool {
	n.requests.Store(fmt.Sprint(r.prompt[len(r.prompt)-1].Digest), r)
	var messages []object
	before := 0
	for i, m := range r.prompt {
		role := []string{"assistant", "user"}[(len(r.prompt)-i)%2]
		if i == 0 && role == "assistant" {
			role = "system"
		}
		text := fmt.Sprint(m.Digest, strings.Repeat(" abc", (m.Bytes-before)/bytesPerToken))
		messages, before = append(messages, object{"role": role, "content": text}), m.Bytes
	}
	entry, path := n.all[r.gateway], "/api/chat"
	if !entry.Running() {
		entry = n.all[0]
	}
	if n.openAI {
		path = "/v1/chat/completions"
	}
	body, _ := json.Marshal(object{"model": r.model.name, "stream": !n.whole, "messages": messages})
	resp, err := entry.HTTP().Post(entry.URL()+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return err == nil && bytes.Contains(text, []byte(`"stop"`))
}

// engineAPI serves the routes that depend on the engine's timing, and leaves the others to the fake engine.
func (n *nodes) engineAPI(e *engine, rest http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", rest)
	mux.HandleFunc("/api/ps", func(w http.ResponseWriter, _ *http.Request) {
		models := []object{}
		for _, l := range e.loaded() {
			models = append(models, object{
				"name": l.Name, "model": l.Name, "digest": digestOf(l.Name), "size": l.Size,
				"size_vram": l.VRAM, "context_length": l.ContextLength, "expires_at": l.ExpiresAt,
			})
		}
		_ = json.NewEncoder(w).Encode(object{"models": models})
	})
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, r *http.Request) {
		if !e.hasGauges {
			http.NotFound(w, r)
			return
		}
		now := e.gauges()
		fmt.Fprintf(w, "ollama_requests_running %d\nollama_requests_waiting %d\n", now.Running, now.Waiting)
	})
	for _, path := range []string{"/api/chat", "/api/generate", "/v1/chat/completions"} {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) { n.generate(e, w, r) })
	}
	return mux
}

// generate responds to a prompt of the draw, or loads a model. It refuses to continue a response, so a broken one is regenerated.
func (n *nodes) generate(e *engine, w http.ResponseWriter, r *http.Request) {
	data, _ := io.ReadAll(r.Body)
	body := gjson.ParseBytes(data)
	out := reply{w: w, model: body.Get("model").Str, openAI: strings.HasPrefix(r.URL.Path, "/v1"), stream: body.Get("stream").Bool()}
	id, _, _ := strings.Cut(body.Get("messages.@reverse.0.content").Str, " ")
	found, known := n.requests.Load(id)
	switch {
	case id == "" && body.Get("prompt").Str == "":
		for i := range n.models {
			if m := &n.models[i]; m.name == out.model {
				if run := e.use(r.Context(), m); run != nil {
					e.release(run)
				}
			}
		}
		out.write(object{"model": out.model, "done": true, "done_reason": "load"})
	case !known || body.Get("_debug_render_only").Bool():
		http.Error(w, `{"error":"not supported"}`, http.StatusBadRequest)
	default:
		q := *found.(*request)
		o := e.serve(r.Context(), &q, q.output, out.token)
		if o.Result != cluster.Answered {
			panic(http.ErrAbortHandler)
		}
		out.end(o)
	}
}

// reply writes a response in one of two API formats.
type reply struct {
	w              http.ResponseWriter
	model          string
	openAI, stream bool
}

func (r reply) token() {
	if r.stream {
		r.write(r.record(" tok", nil))
	}
}

func (r reply) end(o cluster.Outcome) {
	text := ""
	if !r.stream {
		text = strings.Repeat(" tok", o.OutputTokens)
	}
	last := r.record(text, "stop")
	if r.openAI {
		last["usage"] = object{"prompt_tokens": o.PromptTokens, "completion_tokens": o.OutputTokens}
	} else {
		last["prompt_eval_count"], last["prompt_eval_cached_count"], last["eval_count"] = o.PromptTokens, o.CachedTokens, o.OutputTokens
		last["load_duration"], last["prompt_eval_duration"], last["eval_duration"] = o.Load, o.Prefill, o.Eval
		last["total_duration"], last["done_reason"] = o.Total, "stop"
	}
	r.write(last)
	if r.openAI && r.stream {
		fmt.Fprint(r.w, "data: [DONE]\n\n")
	}
}

func (r reply) record(text string, reason any) object {
	message, field := object{"role": "assistant", "content": text}, "message"
	if !r.openAI {
		return object{"model": r.model, "created_at": time.Now(), field: message, "done": reason != nil}
	}
	if r.stream {
		field = "delta"
	}
	return object{"id": "c", "model": r.model, "choices": []object{{"index": 0, field: message, "finish_reason": reason}}}
}

func (r reply) write(record object) {
	kind, format := "application/json", "%s\n"
	switch {
	case r.stream && r.openAI:
		kind, format = "text/event-stream", "data: %s\n\n"
	case r.stream:
		kind = "application/x-ndjson"
	}
	data, _ := json.Marshal(record)
	r.w.Header().Set("Content-Type", kind)
	fmt.Fprintf(r.w, format, data)
	r.w.(http.Flusher).Flush()
}
