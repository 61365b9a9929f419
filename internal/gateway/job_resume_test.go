package gateway

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestTheLastResumeWaitsForAnEngineThatHasNotBrokenTheStream(t *testing.T) {
	const never = time.Hour
	for name, tc := range map[string]struct {
		faulty  int // engines that break a stream after ten tokens
		tokens  int
		fullFor time.Duration // of a healthy engine; 0 if there is none
		within  time.Duration
	}{
		"the healthy engine is full":         {faulty: 1, tokens: 60, fullFor: 5 * time.Second, within: 7 * time.Second},
		"it is full for most of the wait":    {faulty: 1, tokens: 60, fullFor: 12 * time.Second, within: 14 * time.Second},
		"two engines are faulty":             {faulty: 2, tokens: 60, fullFor: 5 * time.Second, within: 7 * time.Second},
		"the faulty one gets it in the end":  {faulty: 1, tokens: 35, fullFor: never, within: 17 * time.Second},
		"an earlier resume does not wait":    {faulty: 1, tokens: 15, fullFor: never, within: time.Second},
		"the only engine need not wait long": {faulty: 1, tokens: 35, within: 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			engines := tc.faulty
			if tc.fullFor > 0 {
				engines++
			}
			h := newSimulatedCluster(t, engines, func(c *Config) { *c = Default() }, func(c *enginetest.Config) { c.Length = tc.tokens })
			body := bodyFor("/api/chat", "m", "tell me", "")
			_, text := h.ask(t, "/api/chat", body)
			want := listen(t, "/api/chat", text)

			for i := range tc.faulty {
				h.engines[i].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 10})
			}
			for _, healthy := range h.engines[tc.faulty:] {
				healthy.SetFault(enginetest.Fault{Kind: enginetest.FaultBusy})
				time.AfterFunc(tc.fullFor, func() { healthy.SetFault(enginetest.Fault{}) })
			}

			began := time.Now()
			_, text = h.ask(t, "/api/chat", body)
			if got := listen(t, "/api/chat", text); got.text != want.text || got.ends != 1 || time.Since(began) > tc.within {
				t.Errorf("%s: got %+v after %v, want the whole response within %v", name, got, time.Since(began), tc.within)
			}
		})
	}
}

func TestASuccessorNeedsAContextWindowThatNoHeartbeatHasReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a", "b", "c")
		for _, n := range nodes {
			n.Loaded[0].ContextLength = 4096
		}
		asked := 0
		h := gatewayOf(t, byWindow{nodes[1:]}, nodes, func(string, *http.Request) (*http.Response, error) {
			asked++
			resp := streamOf(dialect.Generate, twoRecords[dialect.Generate][0])
			resp.Header.Set(fitHeader, "16384 4096 0 true 0")
			return resp, nil
		})

		w := do(h, "POST", "/api/generate", `{"model":"m","prompt":"`+strings.Repeat("word ", 8000)+`"}`)
		if asked != 1 || !strings.Contains(w.Body.String(), "room for the request") {
			t.Errorf("got %s after %d requests, want an error after one", w.Body, asked)
		}
	})
}
