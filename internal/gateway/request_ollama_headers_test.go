package gateway

import (
	"io"
	"net/http"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// received is what an engine has got.
type received struct {
	model  string
	header http.Header
}

func recordingGateway(t *testing.T, got *received) *Gateway {
	t.Helper()
	nodes := testNodes("a")
	return newGateway(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
		body, err := io.ReadAll(r.Body)
		*got = received{gjson.GetBytes(body, "model").Str, r.Header}
		return respond(200, "{}"), err
	})
}

func messageFor(model string) string {
	return `{"model":"` + model + `","max_tokens":5,"messages":[{"role":"user","content":"Hi"}]}`
}

func TestAModelInOllamasHeaderIsCheckedLikeOneInTheBody(t *testing.T) {
	onlyM := cluster.Caller{User: "ann", Models: []string{"m"}}
	for name, tc := range map[string]struct {
		caller        cluster.Caller
		model, header string
		status        int
		served        string
	}{
		"a name of Claude's":             {cluster.Caller{}, "claude", `{"claude":"n"}`, 200, "n"},
		"a name that it does not list":   {cluster.Caller{}, "m", `{"claude":"n"}`, 200, "m"},
		"only one step":                  {cluster.Caller{}, "claude", `{"claude":"m","m":"n"}`, 200, "m"},
		"no JSON":                        {cluster.Caller{}, "m", `{"m":"n"`, 200, "m"},
		"a value that is no name":        {cluster.Caller{}, "m", `{"m":"n","x":1}`, 200, "m"},
		"an allowed model":               {onlyM, "claude", `{"claude":"m"}`, 200, "m"},
		"a forbidden model":              {onlyM, "m", `{"m":"n"}`, 403, ""},
		"a name with a field inside":     {onlyM, "m", `{"m":"n\",\"model\":\"m"}`, 403, ""},
		"a cloud model with no-fallback": {cluster.Caller{NoFallback: true}, "m", `{"m":"other:cloud"}`, 403, ""},
	} {
		var got received
		mux := http.NewServeMux()
		recordingGateway(t, &got).Register(mux)

		w := do(as(tc.caller, mux), "POST", dialect.MessagesRoute, messageFor(tc.model), modelsHeader, tc.header)
		if w.Code != tc.status || got.model != tc.served || got.header.Get(modelsHeader) != "" {
			t.Errorf("%s: got status %d from %+v, want %d from %q without the header", name, w.Code, got, tc.status, tc.served)
		}
	}
}

func TestAHeaderThatAnOlderEntryNodePassesOnNamesNoModel(t *testing.T) {
	var got received
	mux := http.NewServeMux()
	recordingGateway(t, &got).RegisterPeerRoutes(mux)

	w := do(mux, "POST", dialect.MessagesRoute, messageFor("m"), modelsHeader, `{"m":"n"}`)
	if w.Code != 200 || got.model != "m" || got.header.Get(modelsHeader) != "" {
		t.Errorf("got status %d from %+v, want m without the header", w.Code, got)
	}
}

func TestOllamaEstimatesTheTokensOfClaudeDesktop(t *testing.T) {
	var got received
	mux := http.NewServeMux()
	recordingGateway(t, &got).Register(mux)

	onlyM := cluster.Caller{User: "ann", Models: []string{"m"}}
	w := do(as(onlyM, mux), "POST", dialect.CountTokensRoute, messageFor("claude"), modelsHeader, `{"claude":"m"}`)
	if w.Code != 200 || got.model != "m" || got.header.Get(modelsHeader) != noModels {
		t.Errorf("got status %d from %+v, want m with a header that maps nothing", w.Code, got)
	}
}

func TestOnlyAnUnrestrictedCallersOllamaHeadersReachTheEngine(t *testing.T) {
	for want, callers := range map[string][]cluster.Caller{
		"n": {{}},
		"":  {{Models: []string{"m"}}, {NoFallback: true}, {IsDevice: true}},
	} {
		for _, caller := range callers {
			var got received
			mux := http.NewServeMux()
			recordingGateway(t, &got).Register(mux)

			w := do(as(caller, mux), "POST", dialect.ChatCompletionsRoute, messageFor("m"), "X-Ollama-Of-Next-Year", "n")
			if header := got.header.Get("X-Ollama-Of-Next-Year"); w.Code != 200 || header != want {
				t.Errorf("%+v: got status %d and the header %q, want %q", caller, w.Code, header, want)
			}
		}
	}
}
