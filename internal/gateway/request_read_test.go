package gateway

//lint:file-ignore SA1019 Ollama still reads the deprecated field name, so the gateway must read it too.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ollama/ollama/anthropic"
	ollama "github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

var allRoutes = routes()

func routeOf(t testing.TB, path string) *route {
	for _, rt := range allRoutes {
		if rt.path == path {
			return rt
		}
	}
	t.Fatalf("no route %s", path)
	return nil
}

// parsed returns a body as the gateway reads it on a route.
func parsed(t testing.TB, path string, body []byte, header ...string) (*request, error) {
	r := &http.Request{URL: &url.URL{Path: path}, Header: http.Header{}}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return parsedFrom(t, r, body)
}

func parsedFrom(t testing.TB, r *http.Request, body []byte) (*request, error) {
	d := newDraft(&exchange{r: r, route: routeOf(t, r.URL.Path)})
	d.Infers = d.route.infers()
	err := d.parse(r, body, func(int64) error { return nil })
	return d.done(), err
}

func mustParse(t testing.TB, path, body string) *request {
	t.Helper()
	req, err := parsed(t, path, []byte(body))
	if err != nil {
		t.Fatalf("%s: %v", body, err)
	}
	return req
}

// reading is what decides where a request goes, and whether it is allowed and counted.
type reading struct {
	Model, Other           string
	Stream, Unload, Prompt bool
}

func readAs[T any](pick func(T) reading) func([]byte) (reading, error) {
	return func(body []byte) (reading, error) {
		var r T
		err := json.NewDecoder(bytes.NewReader(body)).Decode(&r)
		return pick(r), err
	}
}

// ollamaReads has the types into which Ollama decodes the body of each route, and what its handlers make of them.
func ollamaReads() map[string]func([]byte) (reading, error) {
	streams := func(stream *bool) bool { return stream == nil || *stream }
	unloads := func(keep *ollama.Duration) bool { return keep != nil && keep.Duration == 0 }
	return map[string]func([]byte) (reading, error){
		"/api/generate": readAs(func(r ollama.GenerateRequest) reading {
			return reading{Model: r.Model, Stream: streams(r.Stream), Unload: unloads(r.KeepAlive), Prompt: r.Prompt != ""}
		}),
		"/api/chat": readAs(func(r ollama.ChatRequest) reading {
			return reading{Model: r.Model, Stream: streams(r.Stream), Unload: unloads(r.KeepAlive), Prompt: len(r.Messages) > 0}
		}),
		"/api/embed":           readAs(func(r ollama.EmbedRequest) reading { return reading{Model: r.Model} }),
		"/v1/embeddings":       readAs(func(r openai.EmbedRequest) reading { return reading{Model: r.Model} }),
		"/v1/chat/completions": readAs(func(r openai.ChatCompletionRequest) reading { return reading{Model: r.Model, Stream: r.Stream} }),
		"/v1/completions":      readAs(func(r openai.CompletionRequest) reading { return reading{Model: r.Model, Stream: r.Stream} }),
		"/v1/messages":         readAs(func(r anthropic.MessagesRequest) reading { return reading{Model: r.Model, Stream: r.Stream} }),
		"/v1/responses": readAs(func(r openai.ResponsesRequest) reading {
			return reading{Model: r.Model, Stream: r.Stream != nil && *r.Stream}
		}),
		"/api/show":   readAs(func(r ollama.ShowRequest) reading { return reading{Model: cmp.Or(r.Model, r.Name)} }),
		"/api/delete": readAs(func(r ollama.DeleteRequest) reading { return reading{Model: cmp.Or(r.Model, r.Name)} }),
		"/api/copy":   readAs(func(r ollama.CopyRequest) reading { return reading{Model: r.Source, Other: r.Destination} }),
		"/api/pull": readAs(func(r ollama.PullRequest) reading {
			return reading{Model: cmp.Or(r.Model, r.Name), Stream: streams(r.Stream)}
		}),
		"/api/push": readAs(func(r ollama.PushRequest) reading {
			return reading{Model: cmp.Or(r.Model, r.Name), Stream: streams(r.Stream)}
		}),
		"/api/create": readAs(func(r ollama.CreateRequest) reading {
			return reading{Model: cmp.Or(r.Model, r.Name), Other: r.From, Stream: streams(r.Stream)}
		}),
	}
}

func FuzzABodyIsReadAsOllamaReadsIt(f *testing.F) {
	for _, seed := range []string{
		`{"model":"a","prompt":"x","messages":[{"role":"user","content":"x"}],"stream":false,"keep_alive":"5m"}`,
		`{"MODEL":"a","model":"b","Model":null}`, `{"model":"a","model":""}`, `{"mod\u0065l":"\u0061\ud83d","name":"b"}`, `{"name":"a"}`,
		`{"model":"a","meſſageſ":[{}],"\u212aeep_alive":0,"ſtream":false}`, `{"model":"a","keep_alİve":0}`,
		`{"model":"a","stream":false,"stream":null}`, `{"model":"a","stream":true,"Stream":null}`,
		`{"model":"a","keep_alive":0,"keep_alive":null}`, `{"model":"a","keep_alive":0.0}`, `{"model":"a","keep_alive":-0}`,
		`{"model":"a","keep_alive":1e-10}`, `{"model":"a","keep_alive":-1e-10}`, `{"model":"a","keep_alive":"0h0m"}`,
		`{"model":"a","keep_alive":0,"prompt":"x","prompt":null}`, `{"model":"a","prompt":"x","prompt":""}`, `{"model":"a","state":"x"}`,
		`{"model":"a","messages":[{}],"messages":null}`, `{"model":"a","messages":[ ],"instructions":"write","keep_alive":0}`,
		`{"source":"a","model":"b","destination":"c","Destination":"d"}`, `{"model":"a","from":"b","FROM":"c","from":null}`,
		`{"model":"a"} {"model":"b"}`, `{"model":"a"}]`, `{"model":5}`, `null`, `[]`, `7`, ``, ` `, `{"model":`, `{"a":tru`, `{"a":tr }`,
		`{"a":1.`, `{"a":"\`, `{"a" 1}`, "\x00", "{\"model\":\"\xff\"}", `{"model":"a","options":{"num_ctx":1e99}}`,
	} {
		f.Add([]byte(seed))
	}
	readers := ollamaReads()
	f.Fuzz(func(t *testing.T, body []byte) {
		if len(body) > dialect.MaxName { // may be beyond a limit that Ollama does not have
			_, _ = parsed(t, "/api/chat", body)
			return
		}
		for path, read := range readers {
			req, err := parsed(t, path, bytes.Clone(body))
			want, wantErr := read(body)
			if wantErr != nil {
				sameSyntaxError(t, path, body, err)
				continue
			}
			got := reading{Model: req.Model, Other: req.fields.From + req.fields.Destination}
			if !slices.Contains([]string{"/api/embed", "/v1/embeddings", "/api/show", "/api/delete", "/api/copy"}, path) {
				got.Stream = req.delivery == inStream
			}
			if path == "/api/generate" || path == "/api/chat" {
				got.Unload, got.Prompt = req.has(dialect.NoKeepAlive), req.fields.HasPrompt()
			}
			if got != want || err != nil && want.Model != "" {
				t.Errorf("%s reads %q as %+v, %v; Ollama as %+v", path, body, got, err, want)
			}
			if req.onlyUnloads() && (!want.Unload || want.Prompt) {
				t.Errorf("%s: %q is free of limits; Ollama reads it as %+v", path, body, want)
			}
		}
	})
}

// sameSyntaxError checks that an object that is no JSON is refused in the words of Ollama's decoder.
func sameSyntaxError(t *testing.T, path string, body []byte, got error) {
	t.Helper()
	want := json.NewDecoder(bytes.NewReader(body)).Decode(new(json.RawMessage))
	if want == nil || errors.Is(want, io.EOF) {
		return
	}
	if got == nil || got.Error() != want.Error() {
		t.Errorf("%s refuses %q with %v; Ollama with %v", path, body, got, want)
	}
}

func FuzzAFormIsReadAsOllamaReadsIt(f *testing.F) {
	part := func(disposition, value string) string {
		return "--x\r\nContent-Disposition: form-data; " + disposition + "\r\n\r\n" + value + "\r\n"
	}
	const end = "--x--\r\n"
	model, file := part(`name="model"`, "a"), part(`name="file"; filename="a.wav"`, "RIFF")
	for _, form := range []string{
		file + model + end, model + part(`name="model"`, "b") + end, part(`name="model"; filename="f"`, "b") + model + end,
		part(`name=model; filename=""`, "b") + end, part("name=model\r\nContent-Transfer-Encoding: quoted-printable", "=61") + end, model, end, "",
	} {
		f.Add(form, "")
		f.Add(form, "model=a&model=b")
	}
	const kind = "multipart/form-data; boundary=x"
	f.Fuzz(func(t *testing.T, form, query string) {
		r := httptest.NewRequest("POST", "/v1/audio/transcriptions", strings.NewReader(form))
		r.URL.RawQuery = query
		r.Header.Set("Content-Type", kind)
		req, err := parsedFrom(t, r, []byte(form))
		if err != nil || r.ParseMultipartForm(25<<20) != nil {
			return
		}
		for _, name := range r.Form["model"] { // an Ollama takes the first, other engines the last
			if name != req.Model {
				t.Errorf("%q with %q is read as %q; an engine may read %q", form, query, req.Model, name)
			}
		}
	})
}

func FuzzACompressedBodyIsReadAsItsText(f *testing.F) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		f.Fatal(err)
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxDecompressed))
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(decoder.Close)
	whole := encoder.EncodeAll([]byte(`{"model":"a","input":"x"}`), nil)
	twoFrames := encoder.EncodeAll([]byte(`,"model":"b"}`), encoder.EncodeAll([]byte(`{"model":"a"`), nil))
	for _, seed := range [][]byte{whole, twoFrames, whole[:len(whole)-1], []byte(`{"model":"a"}`), nil} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		req, err := parsed(t, "/v1/responses", body, "Content-Encoding", "zstd")
		if err != nil {
			return
		}
		text, err := decoder.DecodeAll(body, nil)
		if err != nil {
			t.Fatalf("%q is read as %q: %v", body, req.text, err)
		}
		if plain, err := parsed(t, "/v1/responses", text); err != nil || plain.Model != req.Model {
			t.Errorf("%q is read as %q, and as %q without compression: %v", text, req.Model, plain.Model, err)
		}
	})
}
