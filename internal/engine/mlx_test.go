package engine

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
)

func translatedFor(t *testing.T, k *kind, from, to, members string) *translate.Translation {
	t.Helper()
	source := translate.Source{Route: from, Body: []byte("{" + members + "}"), To: translate.Target{Profile: k.can.Profile}}
	out, err := translate.Translate(source, to)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// mlx_lm.server has no logprobs in a stream, and elsewhere they may lack the tokens. Its /v1/completions refuses a number for them.
func TestLogprobsAreNamedAsDroppedForMLX(t *testing.T) {
	const asks = `"logprobs":true,"top_logprobs":2,`
	for _, out := range []*translate.Translation{
		translatedFor(t, mlxKind, dialect.ChatRoute, dialect.ChatCompletionsRoute, asks+`"messages":[{"role":"user","content":"hi"}]`),
		translatedFor(t, mlxKind, dialect.GenerateRoute, dialect.CompletionsRoute, asks+`"prompt":"hi","raw":true`),
	} {
		if body := string(out.Body.Bytes()); strings.Contains(body, "logprobs") || !slices.Equal(out.Dropped, []string{"logprobs", "top_logprobs"}) {
			t.Errorf("%s, dropped %q", body, out.Dropped)
		}
	}
}

func TestATemplateErrorOfMLXIsNoMissingModel(t *testing.T) {
	const message = "System message must be at the beginning."
	for k, want := range map[*kind]int{mlxKind: http.StatusInternalServerError, vLLMKind: http.StatusNotFound} {
		out := translatedFor(t, k, dialect.ChatRoute, dialect.ChatCompletionsRoute, `"messages":[{"role":"user","content":"hi"}]`)
		resp := &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{}}
		resp.Body = io.NopCloser(strings.NewReader(`{"error": "` + message + `"}`))
		if err := out.TranslateResponse(resp, time.Now()); err != nil {
			t.Fatal(err)
		}
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != want || !strings.Contains(string(body), message) {
			t.Errorf("%s: status %d: %s", k.product, resp.StatusCode, body)
		}
	}
}
