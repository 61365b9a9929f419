package gateway

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

func TestAnUploadIsNeitherSilenceNorPromptTime(t *testing.T) {
	const part = 16 << 10
	body := `{"model":"m","unknown":"` + strings.Repeat("x", 60*part) + `","messages":[{"role":"user","content":"x"}]}`
	for name, tc := range map[string]struct {
		perPart time.Duration
		prompts int32
	}{
		"a minute on a slow link": {time.Second, 1},
		"an upload that stops":    {time.Hour, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var prompts atomic.Int32
				nodes := testNodes("b", "c")
				g := newGateway(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
					prompts.Add(1)
					for node == "b" && periodic.Sleep(r.Context(), tc.perPart) {
						if _, err := io.CopyN(io.Discard, r.Body, part); err != nil {
							break
						}
					}
					return telling(r, lines, slices.Concat(wordsFrom(0, 3), []timed{{0, chatEnd + "}\n"}})), nil
				})
				var entry api.HistoryEntry
				g.deps.Record = func(e api.HistoryEntry) { entry = e }
				mux := http.NewServeMux()
				g.Register(mux)

				if w := do(mux, "POST", "/api/chat", body); w.Code != http.StatusOK || prompts.Load() != tc.prompts {
					t.Errorf("got status %d after %d prompts, want 200 after %d", w.Code, prompts.Load(), tc.prompts)
				}
				if tc.prompts == 1 && entry.PromptMS > 2000 {
					t.Errorf("got a prompt time of %d ms, want it without the upload", entry.PromptMS)
				}
			})
		})
	}
}
