package gateway

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/zstd"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// shape is a kind of body: a part that is repeated between a beginning and an end.
type shape struct{ name, begin, part, end string }

// of returns a body of about a size. It names an alias, and wants its response in one body, so that the gateway changes it most.
func (s shape) of(size int) []byte {
	return []byte(`{"model":"gpt","stream":false,"unknown":1,` + s.begin + strings.Repeat(s.part, size/len(s.part)) + s.end + `}`)
}

const someWords = `func main() {\n\tprintln(\"h\u00e9llo\") // and some more words\n}\n`

var (
	emptyMessages = shape{"empty messages", `"messages":[`, `{},`, `{"content":"image"}]`}
	longMessage   = shape{"a long message", `"messages":[{"role":"user","content":"`, someWords, `"}]`}
	longPrompt    = shape{"a long prompt", `"prompt":"`, someWords, `"`}
	longInput     = shape{"a long input", `"input":"`, someWords, `"`}
	manyTools     = shape{"many tools", `"messages":[{"role":"user","content":"x"}],"tools":[`, `{"type":"function","function":{"name":"f"}},`, `{}]`}
	shapes        = []shape{
		emptyMessages, longMessage, longPrompt, longInput, manyTools,
		{"deep nesting", `"messages":[`, strings.Repeat("[", 990) + strings.Repeat("]", 990) + ",", `{}]`},
		{"an image", `"messages":[{"role":"user","content":"x","images":["`, "aGkg", `"]}]`},
		{"many images", `"messages":[{"role":"user","content":[`, `{"type":"image_url","image_url":""},`, `{}]}]`},
		{"many inputs", `"input":[`, `"",`, `0]`},
		{"many options", `"prompt":"x","format":"json","options":{`, `"num_gpu":1,"\u0041":0,`, `"a":0}`},
		{"many files", `"from":"m","files":{`, `"a":"b",`, `"a":"b"}`},
		{"a long number", `"prompt":"x","keep_alive":1`, `0`, ``},
		{"a long name", `"name":"`, `x`, `"`},
		{"a long key", `"`, `X`, `":1`},
		{"many keys", ``, `"Model":"m",`, `"a":1`},
		{"no JSON", `"messages":[`, `{},`, ``},
	}
)

// allocated returns how many bytes a handler allocates for a request. All of them might be in memory at the same time.
func allocated(h http.Handler, r *http.Request) (int, *httptest.ResponseRecorder) {
	w := httptest.NewRecorder()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	h.ServeHTTP(w, r)
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc), w
}

// chunked returns a request whose length is not known beforehand, which costs most.
func chunked(method, path string, body []byte) *http.Request {
	return httptest.NewRequest(method, path, io.MultiReader(bytes.NewReader(body)))
}

// readToEnd reads a body without keeping it, and returns its last bytes.
func readToEnd(r *http.Request) string {
	var tail []byte
	for buf := make([]byte, tailLength); ; {
		n, err := r.Body.Read(buf)
		if tail = append(tail[:copy(tail, lastBytes(tail))], buf[:n]...); err != nil {
			return string(tail)
		}
	}
}

// discarding is a gateway whose engine reads each body and answers at once. Its models think, so requests get a seed.
func discarding(t *testing.T) http.Handler {
	nodes := testNodes("a")
	nodes[0].Models[0].Thinks = true
	return gatewayOf(t, aliased{inOrder(nodes)}, nodes, func(_ string, r *http.Request) (*http.Response, error) {
		readToEnd(r)
		return respond(200, "{}"), nil
	})
}

func TestARequestCostsAtMostFiveTimesItsSize(t *testing.T) {
	testenv.Tier(t, "heavy")
	everybody := discarding(t)
	restricted := as(cluster.Caller{User: "ann", Models: []string{"*"}}, everybody)
	worst := 0.0
	check := func(h http.Handler, rt *route, s shape, body []byte) {
		cost, w := allocated(h, chunked(rt.methods[0], rt.path, body))
		worst = max(worst, float64(cost)/float64(len(body)))
		if cost > 5*len(body) || w.Code >= 500 {
			t.Errorf("%s, %s: %d bytes cost %d; status %d", rt.path, s.name, len(body), cost, w.Code)
		}
	}
	for _, s := range shapes {
		body := s.of(128 << 10)
		for _, rt := range routes() {
			if last := rt.methods[len(rt.methods)-1]; (last == "POST" || last == "DELETE") && !strings.Contains(rt.path, "{") {
				check(everybody, rt, s, body)
			}
		}
		check(restricted, routeOf(t, "/api/chat"), s, body)
		check(everybody, routeOf(t, "/v1/chat/completions"), s, s.of(1280<<10))
	}
	check(everybody, routeOf(t, "/api/chat"), emptyMessages, emptyMessages.of(10<<20))
	t.Logf("the worst request cost %.1f times its size", worst)
}

func TestACompressedRequestCostsAtMostFiveTimesItsText(t *testing.T) {
	testenv.Tier(t, "heavy")
	for _, s := range []shape{emptyMessages, longMessage, manyTools} {
		body := s.of(4 << 20)
		var small bytes.Buffer
		encoder, err := zstd.NewWriter(&small, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := encoder.Write(body); err != nil || encoder.Close() != nil {
			t.Fatal(err)
		}
		r := chunked("POST", "/v1/chat/completions", small.Bytes())
		r.Header.Set("Content-Encoding", "zstd")
		cost, w := allocated(discarding(t), r)
		t.Logf("%s: %.1f times", s.name, float64(cost)/float64(len(body)))
		if cost > 5*len(body) || w.Code != 200 {
			t.Errorf("%s: %d bytes cost %d; status %d", s.name, len(body), cost, w.Code)
		}
	}
}

func TestAFormCostsAtMostFiveTimesItsSize(t *testing.T) {
	testenv.Tier(t, "heavy")
	const model = "--x\r\nContent-Disposition: form-data; name=model\r\n\r\nm\r\n"
	for name, tc := range map[string]struct {
		form   string
		status int
		says   string
	}{
		"a recording":  {"--x\r\nContent-Disposition: form-data; name=file; filename=a\r\n\r\n" + strings.Repeat("RIFF", 1<<18) + "\r\n", 200, ""},
		"many parts":   {strings.Repeat("--x\r\n\r\n\r\n", 1<<17), 400, "more than 64 parts"},
		"many headers": {strings.Repeat("--x\r\n"+strings.Repeat("a:b\r\n", 9000)+"\r\n\r\n", 25), 400, "a header of more than 4096 bytes"},
	} {
		body := []byte(model + tc.form + "--x--\r\n")
		r := chunked("POST", "/v1/audio/transcriptions", body)
		r.Header.Set("Content-Type", "multipart/form-data; boundary=x")
		if cost, w := allocated(discarding(t), r); cost > 5*len(body) || w.Code != tc.status || !strings.Contains(w.Body.String(), tc.says) {
			t.Errorf("%s: %d bytes cost %d; %d %.200s", name, len(body), cost, w.Code, w.Body)
		}
	}
}

func TestABodyPastALimitIsRefusedWithTheLimit(t *testing.T) {
	nested := func(depth int) string { return `"a":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) }
	for _, tc := range []struct{ within, past, says string }{
		{nested(1000), nested(1001), "at most 1000 levels deep"},
		{strings.Repeat(`"a":1,`, 998) + `"a":1`, strings.Repeat(`"a":1,`, 999) + `"a":1`, "more than 1000 fields"},
		{`"` + strings.Repeat("a", 1024) + `":1`, `"` + strings.Repeat("a", 1025) + `":1`, "longer than 1024 bytes"},
		{`"model":"` + strings.Repeat("a", 1024) + `"`, `"model":"` + strings.Repeat("a", 1025) + `"`, "name is longer than 1024 bytes"},
	} {
		h := discarding(t)
		within, past := do(h, "POST", "/api/chat", `{"model":"m",`+tc.within+`}`), do(h, "POST", "/api/chat", `{"model":"m",`+tc.past+`}`)
		if within.Code != 200 || past.Code != 400 || !strings.Contains(past.Body.String(), tc.says) {
			t.Errorf("%s: within the limit %d; past it %d %.200s", tc.says, within.Code, past.Code, past.Body)
		}
	}
}

func TestAContinuedRequestCostsAtMostFiveTimesItsSize(t *testing.T) {
	testenv.Tier(t, "heavy")
	const size = 8 << 20
	nodes := newTestCluster(t, 3, nil, func(c *enginetest.Config) { c.Length = 20 })
	streams := map[string]string{}
	for _, path := range generating {
		streams[path] = directly(t, nodes, path, bodyFor(path, "m", "x", `"stream":true`))
	}
	prompt := strings.Repeat(someWords, size/len(someWords))
	for _, tc := range []struct {
		path   string
		shape  shape
		kind   cluster.EngineKind
		parser string
		method string
	}{
		{"/api/generate", longPrompt, cluster.Ollama, "", "raw"},
		{"/api/chat", longMessage, cluster.Ollama, "p", "probe"},
		{"/v1/chat/completions", longMessage, cluster.Ollama, "p", "probe"},
		{"/v1/completions", longPrompt, cluster.Ollama, "", "raw"},
		{"/v1/messages", shape{longMessage.name, `"max_tokens":99,` + longMessage.begin, someWords, longMessage.end}, cluster.Ollama, "p", "probe"},
		{"/v1/responses", longInput, cluster.Ollama, "p", "probe"},
		{"/v1/responses", longInput, cluster.Ollama, "p", "prefill"},
		{"/api/chat", emptyMessages, cluster.Ollama, "", "raw"},
		{"/v1/chat/completions", manyTools, cluster.Ollama, "", "replay"},
		{"/v1/chat/completions", emptyMessages, cluster.LlamaServer, "", "prefill"},
	} {
		nodes := testNodes("a", "b")
		for _, n := range nodes {
			abilitytest.SetKind(n.Engine, tc.kind)
			n.Engine.Routes = generating
		}
		g := newGateway(t, aliased{inOrder(nodes)}, nodes, func(node string, r *http.Request) (*http.Response, error) {
			tail, stream := readToEnd(r), streams[r.URL.Path]
			switch {
			case r.URL.Path == "/api/show":
				return respond(200, `{"parser":"`+tc.parser+`","model_info":{}}`), nil
			case strings.Contains(tail, `"content":"?"`) && tc.method == "prefill": // the trial of an open template
				return rendering("", tail), nil
			case strings.Contains(tail, `"content":"?"`):
				return rendering("closed", ""), nil
			case strings.Contains(tail, `"_debug_render_only":true`):
				return rendering(prompt, tail), nil
			case node == "a" && tc.method == "probe": // the node dies; a clean end could be an error that Ollama hides
				resp := respond(200, stream[:len(stream)/2], "Content-Type", "text/event-stream")
				resp.Body = io.NopCloser(io.MultiReader(resp.Body, iotest.ErrReader(io.ErrUnexpectedEOF)))
				return resp, nil
			case node == "a":
				stream = stream[:len(stream)/2]
			}
			return respond(200, stream, "Content-Type", "text/event-stream"), nil
		})
		body := bytes.Replace(tc.shape.of(size), []byte(`"stream":false`), []byte(`"stream":true`), 1)
		cost, w := allocated(booked(g, nil), chunked("POST", tc.path, body))
		name := fmt.Sprint(tc.path, ", ", tc.shape.name, ", ", tc.method)
		t.Logf("%s: %.1f times", name, float64(cost)/float64(len(body)))
		if said := listen(t, tc.path, w.Body.String()); said.ends != 1 || said.failures > 0 || resumesBy(t, g, tc.method) != 1 {
			t.Errorf("%s: the answer has not gone on so: %+v", name, said)
		}
		if cost > 5*len(body) {
			t.Errorf("%s: %d bytes cost %d", name, len(body), cost)
		}
	}
}

// rendering returns an Ollama's prompt for a request that ends with a tail, without copying the prompt.
func rendering(prompt, tail string) *http.Response {
	end := `"}}`
	if _, begun, found := strings.Cut(tail, `{"role":"assistant","content":"`); found {
		end = begun[:strings.IndexByte(begun, '"')] + end
	}
	body := io.MultiReader(strings.NewReader(`{"_debug_info":{"rendered_template":"`), strings.NewReader(prompt), strings.NewReader(end))
	return &http.Response{StatusCode: 200, Header: http.Header{}, Body: io.NopCloser(body), ContentLength: -1}
}

// resumesBy returns how many responses have gone on by a method.
func resumesBy(t *testing.T, g *Gateway, method string) (n float64) {
	t.Helper()
	families, err := g.deps.Registry.(prometheus.Gatherer).Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			for _, label := range m.GetLabel() {
				if strings.Contains(family.GetName(), "resume") && label.GetValue() == method {
					n += m.GetCounter().GetValue()
				}
			}
		}
	}
	return n
}

// tailLength is how much of a body readToEnd keeps.
const tailLength = 2 << 10

func lastBytes(text []byte) []byte { return text[max(0, len(text)-tailLength):] }
