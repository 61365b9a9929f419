package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// v1Prompts has the fields of a prompt for each route of /v1 that generates text.
var v1Prompts = map[string]string{
	"/v1/chat/completions": `"max_tokens":4,"stream_options":{"include_usage":true},"messages":[{"role":"user","content":%q}]`,
	"/v1/completions":      `"max_tokens":4,"stream_options":{"include_usage":true},"prompt":%q`,
	"/v1/messages":         `"max_tokens":4,"messages":[{"role":"user","content":%q}]`,
	"/v1/responses":        `"max_output_tokens":4,"input":%q`,
}

// narrowOllama starts an Ollama with a default window of 512 tokens, and the model m, which was trained for 2,048.
func narrowOllama(t *testing.T) loggingOllama {
	t.Helper()
	o := startLogging(t, newest(t), "OLLAMA_CONTEXT_LENGTH=512")
	file := toyFile(t, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: 2048})
	createWith(t, o.url, "m", file, map[string]any{"num_thread": 1, "num_predict": 4})
	return o
}

// posts counts the requests for a route that Ollama has logged.
func (o loggingOllama) posts(route string) int {
	return len(regexp.MustCompile(`POST +"`+route+`"`).FindAllString(o.output.String(), -1))
}

// blobsWith returns the files in Ollama's store that contain a text.
func (o loggingOllama) blobsWith(text string) (files []string) {
	for _, setting := range o.Env {
		if folder, is := strings.CutPrefix(setting, "OLLAMA_MODELS="); is {
			files, _ = filepath.Glob(filepath.Join(folder, "blobs", "sha256-*"))
		}
	}
	return slices.DeleteFunc(files, func(file string) bool {
		data, _ := os.ReadFile(file)
		return !strings.Contains(string(data), text)
	})
}

// longLengths is lengths without the short prompt that unloads the model. llama.cpp may be killed before it logs that one.
func (o loggingOllama) longLengths() []int {
	return slices.DeleteFunc(o.lengths(), func(tokens int) bool { return tokens < 10 })
}

// readsWholeOnV1 sends a prompt that needs a larger window on each route, with and without a stream.
func (o loggingOllama) readsWholeOnV1(t *testing.T, node string) {
	t.Helper()
	const tokens = 700
	for route, fields := range v1Prompts {
		for _, stream := range []bool{false, true} {
			before := len(o.longLengths())
			code, header, text := askHeader(t, "POST", node+route, fmt.Sprintf(`{"model":"m","stream":%t,`+fields+`}`, stream, wordsOf(tokens)))
			if code != 200 || header.Get("X-Ollamamax-Cut") != "" || !strings.Contains(text, `"model":"m"`) || strings.Contains(text, "sha256") {
				t.Fatalf("%s, stream %t: %d %v %s", route, stream, code, header, text)
			}
			eventually(t, "Ollama logs the prompt", func() bool { return len(o.longLengths()) > before })
			if read := o.longLengths()[before:]; len(read) != 1 || read[0] < tokens {
				t.Errorf("%s, stream %t: the model has read %v tokens of %d", route, stream, read, tokens)
			}
		}
	}
	for _, url := range []string{o.url + "/api/tags", o.url + "/api/ps", node + "/api/tags", node + "/api/ps"} {
		eventually(t, url+" lists only m", func() bool {
			_, text := ask(t, "GET", url, "")
			return gjson.Get(text, "models.#.name").Raw == `["m:latest"]`
		})
	}
}

// nodeWithManifest starts a node, and waits until it offers Ollama a manifest. It reads the model's own a moment after its start.
func (o loggingOllama) nodeWithManifest(t *testing.T) string {
	t.Helper()
	_, node := startReadyNode(t, "--engine-url", o.url)
	prompts := 0
	eventually(t, "the node uploads a manifest", func() bool {
		expectWhole(t, node, "m", 700)
		prompts++
		return len(o.blobsWith("num_ctx")) > 0
	})

	// llama.cpp may log a prompt after its response, and it would then count for the next one.
	eventually(t, "Ollama logs these prompts", func() bool { return len(o.longLengths()) >= prompts })
	return node
}

func TestALongPromptStaysOnV1WithAnUnlistedManifest(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	o := narrowOllama(t)
	node := o.nodeWithManifest(t)
	staysOnV1 := func() {
		o.readsWholeOnV1(t, node)
		for route := range v1Prompts {
			eventually(t, "Ollama itself serves "+route, func() bool { return o.posts(route) >= 2 })
		}
	}
	loads := loadsIn(o.program)
	staysOnV1()
	if more := loadsIn(o.program) - loads; more > 0 {
		t.Errorf("the manifest has caused %d more loads", more)
	}

	ask(t, "POST", node+"/api/generate", `{"model":"m","prompt":"a","keep_alive":0}`)
	eventually(t, "Ollama unloads the model", func() bool {
		_, text := ask(t, "GET", o.url+"/api/ps", "")
		return gjson.Get(text, "models.#").Int() == 0
	})
	staysOnV1()

	// The model can neither call tools nor fill in a gap, and Ollama's errors name it.
	for route, fields := range map[string]string{
		"/v1/chat/completions":  v1Prompts["/v1/chat/completions"] + `,"tools":[{"type":"function","function":{"name":"f"}}]`,
		"/v1/completions":       v1Prompts["/v1/completions"] + `,"suffix":"."`,
		"/v1/messages":          v1Prompts["/v1/messages"] + `,"tools":[{"name":"f","input_schema":{"type":"object"}}]`,
		"/v1/responses":         v1Prompts["/v1/responses"] + `,"tools":[{"type":"function","name":"f"}]`,
		"/v1/responses/compact": `"input":[{"type":"message","role":"user","content":%q}]`,
	} {
		refusal := func(url string) string {
			code, text := ask(t, "POST", url+route, fmt.Sprintf(`{"model":"m",`+fields+`}`, wordsOf(700)))
			return fmt.Sprint(code, " ", gjson.Get(text, "error"))
		}
		if got, want := refusal(node), refusal(o.url); got != want || !strings.Contains(want, "m:latest") {
			t.Errorf("%s: got %s, want %s with the model's name", route, got, want)
		}
	}

	// At its start, Ollama prunes the unlisted blobs that are older than an hour.
	o.stop(t)
	for _, file := range o.blobsWith("") {
		if err := os.Chtimes(file, time.Time{}, time.Now().Add(-24*time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	o.program = start(t, o.Env, o.Path, "serve")
	eventually(t, "Ollama is back", func() bool { return responds(o.url+"/api/version") && responds(node+"/readyz") })
	if left := o.blobsWith("num_ctx"); len(left) > 0 || len(o.blobsWith("GGUF")) == 0 {
		t.Fatalf("Ollama has pruned the weights, or kept %q", left)
	}
	staysOnV1()

	outputWith(t, o.Env, o.Path, "rm", "m")
	if left := o.blobsWith("GGUF"); len(left) > 0 {
		t.Errorf("`ollama rm` has not freed the weights: %q", left)
	}
}

func TestALongPromptIsConvertedIfOllamaTakesNoUnlistedManifest(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	o := narrowOllama(t)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(o.url, "http://")})
	refusesUploads := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/api/blobs/") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	})
	server := httptest.NewServer(readFirst(refusesUploads))
	t.Cleanup(server.Close)

	_, node := startReadyNode(t, "--engine-url", server.URL)
	o.readsWholeOnV1(t, node)
	if v1, native := o.posts(`/v1/[a-z/]+`), o.posts(`/api/(chat|generate)`); v1 > 0 || native < 2*len(v1Prompts) {
		t.Errorf("Ollama got %d requests on /v1, and %d on its own API", v1, native)
	}
}
