package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAPromptLikeOneThatHasFittedIsNotMeasuredAgain(t *testing.T) {
	prose := strings.Repeat("why is the sky blue ", 1000)
	for name, contexts := range map[string][]int{"alone": {8192}, "beside a larger one": {16384, 131072}} {
		nodes := testNodes("a", "b")[:len(contexts)]
		for i, n := range nodes {
			n.Models[0].Context, n.Loaded[0].ContextLength = contexts[i], contexts[i]
		}
		measured := 0
		mux := scheduledGateway(t, nodes, func(_ string, r *http.Request) (*http.Response, error) {
			if r.URL.Path == "/api/embed" {
				measured++
				return respond(http.StatusNotImplemented, `{"error":"this model does not support embeddings"}`), nil
			}
			return respond(200, `{"usage":{"prompt_tokens":5000,"completion_tokens":1}}`), nil
		})
		if len(nodes) > 1 {
			nodes[1].Condition = cluster.Suspect // so it is not chosen
		}
		for _, step := range []struct {
			what, text string
			measures   int
		}{
			{"the first", prose, 1},
			{"the same", prose, 0},
			{"a shorter one", "so " + prose[400:], 0},
			{"a longer one", prose + "and the sea", 1},
			{"digits", strings.Repeat("1234567 ", 2400), 1},
		} {
			measured = 0
			body := fmt.Sprintf(`{"model":"m","max_tokens":1,"messages":[{"role":"user","content":%q}]}`, step.text)
			if w := do(mux, "POST", "/v1/chat/completions", body); w.Code != 200 || measured != step.measures {
				t.Errorf("%s, %s: status %d, measured %d times", name, step.what, w.Code, measured)
			}
		}
	}
}
