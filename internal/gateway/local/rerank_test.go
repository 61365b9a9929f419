package local

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// rerankingOllama has one model, which scores a document with each call. It loads and keeps that model as Ollama does.
type rerankingOllama struct {
	engines       *Engines
	serverDefault time.Duration // OLLAMA_KEEP_ALIVE
	keepAlive     time.Duration // of the loaded model; 0 if it is not loaded
	loads         int
	node          *cluster.Node
}

func newRerankingOllama(serverDefault time.Duration) *rerankingOllama {
	o := &rerankingOllama{serverDefault: serverDefault}
	o.engines = New(Deps{
		Log:     slog.New(slog.DiscardHandler),
		Engines: o,
		Own:     o,
		View:    func() *cluster.View { return cluster.NewView(o.node.ID, time.Now(), []*cluster.Node{o.node}) },
		Refresh: func(context.Context, cluster.Target) { o.list() },
		Changed: func() {},
	})
	o.list()
	o.engines.tell(residency.KeepAliveSeen{KeepAlive: residency.Rounded(serverDefault)})
	return o
}

func (o *rerankingOllama) list() {
	o.node = &cluster.Node{
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady, Emulated: dialect.RerankRoutes},
		Models: []cluster.Model{{Name: "m:latest", Digest: "1", Reranker: string(rerank.ByLogprobs)}},
	}
	if o.keepAlive > 0 {
		o.node.Loaded = []cluster.Loaded{{Name: "m:latest", Digest: "1", ExpiresAt: time.Now().Add(o.keepAlive)}}
	}
	o.engines.Describe(o.node)
}

func (o *rerankingOllama) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	fields, err := dialect.ReadRequest(r.URL.Path, body)
	if fields.HasPrompt() && o.keepAlive == 0 {
		o.loads++
		o.keepAlive = o.serverDefault
	}
	if fields.SetsKeepAlive() {
		o.keepAlive = fields.KeepAlive
	}

	w := httptest.NewRecorder()
	fmt.Fprint(w, `{"logprobs":[{"top_logprobs":[{"token":"yes","logprob":-1},{"token":"no","logprob":-2}]}]}`)
	return w.Result(), err
}

// rerank has four documents scored.
func (o *rerankingOllama) rerank(t *testing.T, route, keepAlive string, guest cluster.Guest) {
	body := rawjson.Literal(`{"model":"m","query":"q","documents":["a","b","c","d"],"keep_alive":` + keepAlive + `}`)
	fields, _ := dialect.ReadRequest(route, body[0])
	resp, _, err := o.engines.Send(o.node.Main(), Call{
		HTTP: httptest.NewRequest("POST", route, nil), Fields: &fields, Body: body, Guest: guest,
		Request: &cluster.Request{Path: route, Model: "m", Infers: true},
	})
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("got %+v and error %v, want scores", resp, err)
	}
	o.list()
}

func TestARerankerIsNotLoadedForEachDocument(t *testing.T) {
	for name, tc := range map[string]struct {
		serverDefault time.Duration
		keepAlive     string
		guest         cluster.Guest
		wantLoads     int
		wantKept      time.Duration
	}{
		"by default":                       {DefaultKeepAlive, "null", "", 1, DefaultKeepAlive},
		"with keep_alive 0":                {DefaultKeepAlive, "0", "", 1, 0},
		"with a guest's keep_alive 0":      {DefaultKeepAlive, "0", "b", 1, 0},
		"with OLLAMA_KEEP_ALIVE=0":         {0, "null", "", 2, 0},
		"with both 0":                      {0, "0", "", 1, 0},
		"with a keep_alive over a default": {0, `"1h"`, "", 1, time.Hour},
	} {
		for _, route := range dialect.RerankRoutes {
			t.Run(name+" on "+route, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					o := newRerankingOllama(tc.serverDefault)
					o.rerank(t, route, tc.keepAlive, tc.guest)
					if o.loads != tc.wantLoads || o.keepAlive != tc.wantKept {
						t.Errorf("got %d loads and the keep-alive %v, want %d and %v", o.loads, o.keepAlive, tc.wantLoads, tc.wantKept)
					}
				})
			})
		}
	}
}

func TestRerankingLeavesAModelThatAnotherClientKeeps(t *testing.T) {
	for name, tc := range map[string]struct {
		keepAlive string
		guest     cluster.Guest
	}{
		"without keep_alive":          {"null", ""},
		"with a guest's keep_alive 0": {"0", "b"},
	} {
		for _, route := range dialect.RerankRoutes {
			t.Run(name+" on "+route, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					o := newRerankingOllama(0)
					o.rerank(t, route, `"1h"`, "")
					time.Sleep(time.Minute)
					o.rerank(t, route, tc.keepAlive, tc.guest)
					if o.loads != 1 || o.keepAlive != time.Hour {
						t.Errorf("got %d loads and the keep-alive %v, want 1 and an hour", o.loads, o.keepAlive)
					}
				})
			})
		}
	}
}
