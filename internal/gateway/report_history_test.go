package gateway

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// queuedASecond grants a lease after a second.
type queuedASecond struct{ inOrder }

func (q queuedASecond) Acquire(ctx context.Context, c *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	<-time.After(time.Second)
	return q.inOrder.Acquire(ctx, c, tried)
}

// partEachSecond is a body whose parts take a second each.
type partEachSecond []string

func (p *partEachSecond) Read(b []byte) (int, error) {
	if len(*p) == 0 {
		return 0, io.EOF
	}
	<-time.After(time.Second)
	n := copy(b, (*p)[0])
	*p = (*p)[1:]
	return n, nil
}

func TestTheHistoryHasThePhasesAndWindowOfAModelsFirstRequest(t *testing.T) {
	type times struct{ load, prompt, generate, first, loads int64 }
	const last = `{"response":"","done":true,"total_duration":1000000000,"load_duration":600000000,` +
		`"prompt_eval_count":3,"prompt_eval_duration":100000000,"eval_count":2,"eval_duration":300000000}` + "\n"
	const chat = `"max_tokens":9,"messages":[{"role":"user","content":"x"}]`
	event := func(kind, rest string) string {
		return "event: " + kind + "\ndata: {\"type\":\"" + kind + `"` + rest + "}\n\n"
	}
	for _, tc := range []struct {
		path, fields, contentType string
		parts                     partEachSecond
		want                      times
	}{
		{"/api/generate", `"prompt":"x"`, "application/x-ndjson", []string{benchWord, last}, times{600, 100, 300, 2000, 1}},
		{
			"/api/generate", `"prompt":"x","stream":false,"options":{"num_predict":2}`, "application/json",
			[]string{last},
			times{600, 100, 300, 1700, 1},
		},
		{"/api/embed", `"input":"x"`, "application/json", []string{`{"embeddings":[[1]]}`}, times{0, 1000, 0, 2000, 1}},
		{"/v1/messages", chat, "application/json", []string{`{"usage":{"output_tokens":2}}`}, times{0, 0, 0, 2000, 1}},
		{"/v1/messages", chat + `,"stream":true`, "text/event-stream", []string{
			event("message_start", `,"message":{}`) + event("content_block_start", `,"index":0,"content_block":{"type":"text"}`),
			event("content_block_delta", `,"index":0,"delta":{"type":"text_delta","text":"a"}`),
			event("message_delta", `,"delta":{"stop_reason":"end_turn"}`) + event("message_stop", ""),
		}, times{0, 2000, 1000, 3000, 1}},
	} {
		t.Run(strings.TrimPrefix(tc.path, "/"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes, later := testNodes("a"), testNodes("a")
				later[0].Loaded = []cluster.Loaded{{Name: "n", ContextLength: 4096}}
				g := newGateway(t, queuedASecond{nodes}, nodes, func(string, *http.Request) (*http.Response, error) {
					resp := respond(200, "", "Content-Type", tc.contentType)
					resp.Body, resp.ContentLength = io.NopCloser(&tc.parts), -1
					return resp, nil
				})
				var e api.HistoryEntry
				g.deps.Record = func(recorded api.HistoryEntry) { e = recorded }
				g.deps.View = func() *cluster.View { return cluster.NewView("a", time.Time{}, later) }
				mux := http.NewServeMux()
				g.Register(mux)
				do(mux, "POST", tc.path, `{"model":"n",`+tc.fields+`}`)
				got := times{e.LoadMS, e.PromptMS, e.GenerateMS, e.FirstTokenMS, e.Loads}
				if got != tc.want || e.QueueMS != 1000 || e.Context != 4096 || e.Result != api.ResultDone {
					t.Errorf("%+v, want %+v", e, tc.want)
				}
				if reportsTimes := tc.path == "/api/generate"; reportsTimes != (e.TimedBy == api.TimedByEngine) {
					t.Errorf("timed by %q", e.TimedBy)
				}
			})
		})
	}
}

func TestARequestHasTheShareOfItsModelOnTheCPU(t *testing.T) {
	for name, tc := range map[string]struct {
		size, vram int64
		spread     string
		want       int64
	}{
		"on the GPU":    {size: 1000, vram: 1000},
		"partly":        {size: 1000, vram: 600, want: 40},
		"one layer":     {size: 1000, vram: 999, want: 1},
		"without a GPU": {size: 1000, want: 100},
		"unknown sizes": {},
		"a split model": {size: 1000, spread: "a, b"},
	} {
		t.Run(name, func(t *testing.T) {
			nodes, later := testNodes("a"), testNodes("a")
			later[0].Loaded = []cluster.Loaded{{Name: "m", Size: tc.size, VRAM: tc.vram}}
			later[0].Models[0].Spread = tc.spread
			view := cluster.NewView("a", time.Time{}, nodes)
			g := newGateway(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) {
				view = cluster.NewView("a", time.Time{}, later)
				return respond(200, benchLast, "Content-Type", "application/x-ndjson"), nil
			})
			var e api.HistoryEntry
			g.deps.Record = func(recorded api.HistoryEntry) { e = recorded }
			g.deps.View = func() *cluster.View { return view }
			mux := http.NewServeMux()
			g.Register(mux)
			do(mux, "POST", "/api/generate", `{"model":"m","prompt":"x"}`)
			if listed := g.Requests(true)[0]; e.CPUPercent != tc.want || listed.CPUPercent != tc.want {
				t.Errorf("the history has %d %% and the list %d %%, want %d %%", e.CPUPercent, listed.CPUPercent, tc.want)
			}
		})
	}
}
