package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// listedAfter sends one request to a gateway with the nodes a and b, and returns how it is listed.
func listedAfter(t *testing.T, path, body string, serve func(string, *http.Request) (*http.Response, error)) api.Request {
	t.Helper()
	nodes := testNodes("a", "b")
	g, mux := newGateway(t, inOrder(nodes), nodes, serve), http.NewServeMux()
	g.Register(mux)
	do(mux, "POST", path, body)
	list := g.Requests(true)
	if len(list) != 1 {
		t.Fatalf("listed are %+v", list)
	}
	return list[0]
}

var promptRoutes = []string{
	dialect.GenerateRoute, dialect.ChatRoute, dialect.ChatCompletionsRoute, dialect.MessagesRoute, dialect.ResponsesRoute,
}

func TestAFailedRequestIsListedWithTheEnginesError(t *testing.T) {
	const message = "registry.ollama.ai/library/m:latest does not support tools"
	for _, path := range append(promptRoutes, dialect.EmbedRoute) {
		r := listedAfter(t, path, bodyFor(path, "m", "hi", `"stream":true`), func(string, *http.Request) (*http.Response, error) {
			return respond(400, string(errorBody(path, 400, message))), nil
		})
		if r.State != api.RequestFailed || r.Error != message || r.FailedNode != "" {
			t.Errorf("%s is listed as %+v", path, r)
		}
	}
}

func TestAnErrorInsideAStreamIsListed(t *testing.T) {
	for _, path := range promptRoutes {
		h := newTestCluster(t, 1, func(c *Config) { c.Resume.Attempts = 0 }, func(c *enginetest.Config) { c.Length = 40 })
		mux := http.NewServeMux()
		h.gateway.Register(mux)
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 17})
		do(mux, "POST", path, bodyFor(path, "m", "hi", `"stream":true`))
		if r := h.gateway.Requests(true)[0]; r.State != api.RequestFailed || r.Status != 200 || !strings.Contains(r.Error, "node a failed") {
			t.Errorf("%s is listed as %+v", path, r)
		}
	}
}

func TestARetriedRequestNamesTheNodeThatFailed(t *testing.T) {
	r := listedAfter(t, dialect.ChatRoute, `{"model":"m","messages":[{}]}`, func(node string, r *http.Request) (*http.Response, error) {
		if node == "a" {
			return refusedDial(r)
		}
		return respond(200, "{}"), nil
	})
	if r.State != api.RequestDone || r.Node != "b" || r.FailedNode != "a" || r.Error != "" {
		t.Errorf("listed as %+v", r)
	}
}

func TestAListedErrorQuotesNoPromptResponseOrKey(t *testing.T) {
	const model = "hf.co/somebody/a-long-name:Q4"
	const body = `{"model":"` + model + `","system":"be brief","prompt":"my diagnosis is \u00fcberhaupt nobody's business"}`
	for _, tc := range []struct {
		status     int
		said, want string
	}{
		{400, model + " does not support tools", ""},
		{400, `"` + model + `" does not support thinking`, ""},
		{400, "the engine doesn't know the field 'tools'", ""},
		{500, `Post "http://127.0.0.1:4711/completion": EOF`, ""},
		{400, "cannot parse my diagnosis is überhaupt nobody's business", "cannot parse […]"},
		{400, "cannot parse: be brief", "cannot parse: […]"},
		{400, "1 validation error: {'input': 'my diagnosis'}", "1 validation error: […]"},
		{500, "error parsing tool call: raw='a secret', err=x", "error parsing tool call: […]"},
		{500, "Failed to parse input at pos 12: a secret", "Failed to parse input […]"},
		{502, `invalid record: "a secret that has no end`, "invalid record: […]"},
		{500, "template error\na secret", "template error […]"},
		{400, "bad header Bearer abc", "bad header […]"},
		{400, "Incorrect API key provided: abc", "Incorrect […]"},
		{400, `{"unknown":"form"}`, "the error is not shown, because it is empty or may quote the request"},
		{401, "abc is wrong", "access was denied: an API key was rejected, or does not allow this request"},
		{429, "ann has used 1000 tokens", "a rate limit or quota was exceeded"},
		{500, "a\x1b[2J", `a\x1b[2J`},
		{500, strings.Repeat("ä", 1000), strings.Repeat("ä", 247) + " […]"},
	} {
		if tc.want == "" {
			tc.want = tc.said
		}
		x := &exchange{status: tc.status, failure: tc.said, model: model, body: []byte(body)}
		if got := x.listedError(); got != tc.want {
			t.Errorf("%q is listed as %q, want %q", tc.said, got, tc.want)
		}
	}
}
