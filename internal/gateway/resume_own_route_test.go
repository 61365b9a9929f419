package gateway

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAResponseOnV1IsResumedOnItsOwnRouteUnlessItsTemplateIsClosed(t *testing.T) {
	for _, tc := range []struct {
		name, path string
		isClosed   bool
		want       []string // the routes that get the client's prompt
	}{
		{"an open chat completion", dialect.ChatCompletionsRoute, false, []string{dialect.ChatCompletionsRoute}},
		{"an open message", dialect.MessagesRoute, false, []string{dialect.MessagesRoute}},
		{"an open response", dialect.ResponsesRoute, false, []string{dialect.ResponsesRoute}},
		{"a closed chat completion", dialect.ChatCompletionsRoute, true, []string{dialect.ChatCompletionsRoute, dialect.GenerateRoute}},
		{"a closed message", dialect.MessagesRoute, true, []string{dialect.ChatRoute, dialect.GenerateRoute}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSimulatedCluster(t, 2, patient, func(c *enginetest.Config) { c.Length, c.ClosesAssistant = 40, tc.isClosed })
				body := bodyFor(tc.path, "m", "tell me", `"stream":true`)
				_, text := h.ask(t, tc.path, body)
				want := listen(t, tc.path, text)

				var routes []string
				peers := h.gateway.deps.Peers
				h.gateway.deps.Peers = transport(func(r *http.Request) (*http.Response, error) {
					sent, _ := io.ReadAll(r.Body)
					r.Body = io.NopCloser(bytes.NewReader(sent))
					if bytes.Contains(sent, []byte("tell me")) {
						routes = append(routes, r.URL.Path)
					}
					if temperature := gjson.GetBytes(sent, "options.temperature"); temperature.Exists() {
						t.Errorf("%s got the temperature %s, want the model's own", r.URL.Path, temperature)
					}
					return peers.RoundTrip(r)
				})
				h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
				_, text = h.ask(t, tc.path, body)

				if got := listen(t, tc.path, text); got.text != want.text {
					t.Errorf("got the text %q, want %q", got.text, want.text)
				}
				if got := slices.Compact(routes); !slices.Equal(got, tc.want) {
					t.Errorf("the second engine got the prompt on %v, want %v", got, tc.want)
				}
			})
		})
	}
}
