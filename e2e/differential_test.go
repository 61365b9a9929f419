package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestRandomRequestsFareAsWithOllamaAlone sends each request to a real Ollama, through a node, and through the nodes that must translate
// it. OLLAMAMAX_DIFFERENTIAL=SEED,COUNT tries other requests.
func TestRandomRequestsFareAsWithOllamaAlone(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	seed, count := uint64(1), 180
	if text := os.Getenv("OLLAMAMAX_DIFFERENTIAL"); text != "" {
		if _, err := fmt.Sscanf(text, "%d,%d", &seed, &count); err != nil {
			t.Fatalf("OLLAMAMAX_DIFFERENTIAL=%s: %v", text, err)
		}
	}
	engine := startOllama(t)
	createForDifferential(t, engine)
	direct := newFront(t, engine)
	passing := direct.node(t, "ollama")
	translators := startTranslators(t, engine)

	random, routes, accepted := rand.New(rand.NewPCG(seed, 0)), slices.Sorted(maps.Keys(typicalRequests)), 0
	for i := range count {
		route := routes[i%len(routes)]
		body := typicalRequests[route]
		if i >= len(routes) {
			body = mutated(t, random, body)
		}
		want, got := direct.outcome(t, direct.URL+route, body), direct.outcome(t, passing+route, body)
		if got.status != want.status || !slices.Equal(got.fields, want.fields) || got.work != want.work {
			t.Errorf("%s %s\nOllama alone: %v\nthrough a node: %v", route, body, want, got)
		}
		if want.status != http.StatusOK {
			continue
		}
		accepted++
		for _, to := range translators {
			if slices.Contains(to.routes, route) {
				checkTranslated(t, route+" to "+to.engine+": "+body, want, direct.outcome(t, to.node+route, body))
			}
		}
	}
	if accepted < count/3 {
		t.Errorf("Ollama has accepted only %d of %d requests", accepted, count)
	}
}

// translator is a node whose engine lacks some routes.
type translator struct {
	engine, node string
	routes       []string // those that the node translates
}

// startTranslators starts a node for each API that a request can be translated to, and one for a real llama-server.
func startTranslators(t *testing.T, ollama string) []translator {
	narrow := func(routes ...string) string {
		return newFront(t, ollama, append(routes, "/v1/models")...).node(t, "openai")
	}
	server := realLlamaMember(t, "sentence", "--n-predict", "2").engine
	llama := newFront(t, server, "/v1/models", "/props", "/health", "/v1/chat/completions", "/v1/completions")
	return []translator{
		{
			"chat completions", narrow("/v1/chat/completions", "/v1/completions", "/v1/embeddings"),
			[]string{"/api/chat", "/api/generate", "/api/embed", "/api/embeddings", "/v1/messages", "/v1/responses"},
		},
		{"messages", narrow("/v1/messages"), []string{"/v1/chat/completions"}},
		{"responses", narrow("/v1/responses"), []string{"/v1/chat/completions"}},
		{"llama-server", llama.node(t, "llama-server"), []string{"/api/chat", "/api/generate", "/v1/messages", "/v1/responses"}},
	}
}

// listedRefusals matches the errors of the rules in internal/dialect/README.md, under "Translated requests".
var listedRefusals = regexp.MustCompile(`"(context|template|_debug_render_only|previous_response_id|conversation|images)\\?" (cannot be|needs)` +
	`|has no equivalent in that API format|appears twice`)

func checkTranslated(t *testing.T, request string, want, got outcome) {
	t.Helper()
	if got.status == http.StatusBadRequest && listedRefusals.MatchString(got.text) {
		return
	}
	lacking := slices.DeleteFunc(slices.Clone(want.fields), func(field string) bool {
		// llama-server refuses log probabilities in a stream with tools.
		return slices.Contains(got.fields, field) || strings.Contains(field, ".logprobs") && strings.Contains(got.dropped, "logprobs")
	})
	if got.status != http.StatusOK || len(lacking) > 0 {
		t.Errorf("%s\ntranslated: status %d, lacks %v: %.300s", request, got.status, lacking, got.text)
	}
}

// createForDifferential creates a model that takes tools and generates two tokens, and one that embeds.
func createForDifferential(t *testing.T, engine string) {
	createWith(t, engine, "vectors", filepath.Join(engineDir(t), "embed.gguf"), map[string]any{"num_thread": 1})
	createWith(t, engine, "base", filepath.Join(engineDir(t), "sentence.gguf"), map[string]any{"num_thread": 1, "num_predict": 2})
	const model = `{"model":"sentence","from":"base","stream":false,
		"template":"{{ if .Tools }}t{{ end }}{{ range .Messages }}{{ .Content }}{{ end }}."}`
	if status, text := ask(t, "POST", engine+"/api/create", model); status != http.StatusOK {
		t.Fatalf("create a model: %d %s", status, text)
	}
}

// front is a proxy before an Ollama that counts the prompts.
type front struct {
	*httptest.Server
	prompts atomic.Int64
}

// newFront returns a front with only some routes, or with all if none is given.
func newFront(t *testing.T, engine string, routes ...string) *front {
	target, err := url.Parse(engine)
	if err != nil {
		t.Fatal(err)
	}
	f, proxy := &front{}, readFirst(httputil.NewSingleHostReverseProxy(target))
	f.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if routes != nil && !slices.Contains(routes, r.URL.Path) {
			http.NotFound(w, r)
			return
		}
		if typicalRequests[r.URL.Path] != "" && r.ContentLength != 0 { // a node probes routes without a body
			f.prompts.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(f.Close)
	return f
}

// node starts a node whose engine is the front.
func (f *front) node(t *testing.T, kind string) string {
	_, node := startReadyNode(t, "--engine", kind, "--engine-url", f.URL)
	eventually(t, "the node lists the models", func() bool {
		_, tags := ask(t, "GET", node+"/api/tags", "")
		return strings.Contains(tags, `"sentence`)
	})
	return node
}

// outcome is what a client and an engine's owner see of a request.
type outcome struct {
	status  int
	fields  []string // the paths of all fields in the response, sorted
	work    string   // how often the engine was asked, and the tokens that it reported
	text    string
	dropped string // the fields of the request that a node has named as dropped
}

func (o outcome) String() string {
	return fmt.Sprintf("%d, %s, %v: %.300s", o.status, o.work, o.fields, o.text)
}

var tokenCounts = regexp.MustCompile(`"(prompt_eval_count|prompt_tokens|eval_count|completion_tokens|output_tokens)":\d+`)

func (f *front) outcome(t *testing.T, url, body string) outcome {
	t.Helper()
	before := f.prompts.Load()
	status, header, text := askHeader(t, "POST", url, body)
	fields := map[string]bool{}
	for line := range strings.Lines(text) {
		if record := gjson.Parse(strings.TrimPrefix(line, "data: ")); record.IsObject() {
			collectFields(fields, "", record)
		}
	}
	asked := f.prompts.Load() - before
	if status != http.StatusOK && asked <= 1 { // a node may refuse a request itself
		asked = 0
	}
	work := strconv.FormatInt(asked, 10) + " " + strings.Join(tokenCounts.FindAllString(text, -1), " ")
	return outcome{status, slices.Sorted(maps.Keys(fields)), work, text, header.Get("X-Ollamamax-Dropped")}
}

// changing matches the fields that depend on the engine's cache, and the parts of a response that repeat the request.
var changing = regexp.MustCompile(`cache|^(\.response)?\.(tools|text|reasoning)\.`)

func collectFields(fields map[string]bool, path string, v gjson.Result) {
	if !v.IsObject() && !v.IsArray() {
		return
	}
	v.ForEach(func(key, value gjson.Result) bool {
		if v.IsArray() {
			collectFields(fields, path, value)
		} else if field := path + "." + key.Str; !changing.MatchString(field) {
			fields[field] = true
			collectFields(fields, field, value)
		}
		return true
	})
}

const (
	aSchema   = `{"type":"object","properties":{"a":{"type":"string"}}}`
	aFunction = `{"type":"function","function":{"name":"f","description":"d","parameters":` + aSchema + `}}`
)

// typicalRequests has a request for each route.
var typicalRequests = map[string]string{
	"/api/generate": `{"model":"sentence","prompt":"hi","system":"a","stream":false,"options":{"num_predict":2,"top_k":1}}`,
	"/api/chat": `{"model":"sentence","stream":false,"options":{"num_predict":2,"top_k":1},"tools":[` + aFunction + `],"messages":[
		{"role":"user","content":"hi"},{"role":"assistant","tool_calls":[{"function":{"name":"f","arguments":{"a":"b"}}}]},
		{"role":"tool","tool_name":"f","content":"c"}]}`,
	"/v1/chat/completions": `{"model":"sentence","max_tokens":2,"stream":false,"tools":[` + aFunction + `],"messages":[
		{"role":"user","content":[{"type":"text","text":"hi"}]},
		{"role":"assistant","tool_calls":[{"id":"1","type":"function","function":{"name":"f","arguments":"{}"}}]},
		{"role":"tool","tool_call_id":"1","content":"c"}]}`,
	"/v1/completions": `{"model":"sentence","prompt":"hi","max_tokens":2,"stream":false}`,
	"/v1/messages": `{"model":"sentence","max_tokens":2,"stream":false,"system":[{"type":"text","text":"a"}],
		"tools":[{"name":"f","input_schema":` + aSchema + `}],"messages":[{"role":"user","content":"hi"},
		{"role":"assistant","content":[{"type":"tool_use","id":"1","name":"f","input":{}}]},
		{"role":"user","content":[{"type":"tool_result","tool_use_id":"1","content":[{"type":"text","text":"c"}]}]}]}`,
	"/v1/responses": `{"model":"sentence","max_output_tokens":2,"stream":false,"instructions":"a",
		"tools":[{"type":"function","name":"f","parameters":` + aSchema + `}],"input":[
		{"role":"user","content":[{"type":"input_text","text":"hi"}]},{"type":"function_call","call_id":"1","name":"f","arguments":"{}"},
		{"type":"function_call_output","call_id":"1","output":"c"}]}`,
	"/api/embed":      `{"model":"vectors","input":["a","b"],"options":{}}`,
	"/api/embeddings": `{"model":"vectors","prompt":"a","options":{}}`,
	"/v1/embeddings":  `{"model":"vectors","input":["a","b"]}`,
}

// strayNames are fields of all APIs, and of none. None of them makes Ollama load a model again.
var strayNames = strings.Fields(`novelty stream stream_options seed stop stop_sequences temperature Temperature top_p top_k min_p mirostat
	max_tokens max_completion_tokens max_output_tokens max_new_tokens n echo logprobs top_logprobs logit_bias user metadata store
	tool_choice parallel_tool_calls strict response_format format text think thinking reasoning reasoning_effort reasoning_content
	output_config system instructions context raw truncate include background dimensions encoding_format id type name role content
	images tools tool_calls options cache_control`)

// oddValues has no negative number, which would mean a response without a limit.
var oddValues = []string{
	`null`, `null`, `true`, `false`, `1`, `2`, `1.5`, `""`, `"x"`, `"auto"`, `[]`, `["x"]`, `[1]`, `[null]`, `[{}]`,
	`{}`, `{"a":1}`, `{"type":"x"}`,
}

// mutated returns a request with up to three fields added, replaced or removed, at any depth.
func mutated(t *testing.T, random *rand.Rand, body string) string {
	var request map[string]any
	if err := json.Unmarshal([]byte(body), &request); err != nil {
		t.Fatal(err)
	}
	model := request["model"]
	if _, streams := request["stream"]; streams {
		request["stream"] = random.IntN(2) == 0
	}
	for range 1 + random.IntN(3) {
		object := request
		if all := objectsIn(request); random.IntN(2) == 0 {
			object = all[random.IntN(len(all))]
		}
		name := strayNames[random.IntN(len(strayNames))]
		if own := slices.Sorted(maps.Keys(object)); len(own) > 0 && random.IntN(4) == 0 {
			name = own[random.IntN(len(own))]
		}
		object[name] = json.RawMessage(oddValues[random.IntN(len(oddValues))])
		if random.IntN(10) == 0 {
			delete(object, name)
		}
	}
	request["model"] = model
	text, err := json.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// objectsIn returns all objects in a value, in a fixed order.
func objectsIn(value any) (objects []map[string]any) {
	switch v := value.(type) {
	case map[string]any:
		objects = append(objects, v)
		for _, name := range slices.Sorted(maps.Keys(v)) {
			objects = append(objects, objectsIn(v[name])...)
		}
	case []any:
		for _, element := range v {
			objects = append(objects, objectsIn(element)...)
		}
	}
	return objects
}
