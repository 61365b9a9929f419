package gateway

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// embedder is an engine with one slot. The vector of a text begins with the number that the text begins with.
type embedder struct {
	text     time.Duration // for each text
	overhead time.Duration // for each request
	numbers  int           // in a vector, beside the first
	// fault may answer instead, by the number of the request and its texts.
	fault func(r *http.Request, n int, texts []string) (*http.Response, error)

	slot            chan struct{}
	mu              sync.Mutex
	requests, texts int
}

func (e *embedder) serve(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	var texts []string
	for _, text := range gjson.GetBytes(body, "input").Array() {
		texts = append(texts, text.String())
	}
	e.mu.Lock()
	e.requests++
	n := e.requests
	e.mu.Unlock()
	if e.fault != nil {
		if resp, err := e.fault(r, n, texts); resp != nil || err != nil {
			return resp, err
		}
	}
	select {
	case e.slot <- struct{}{}:
		defer func() { <-e.slot }()
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	select {
	case <-time.After(e.overhead + e.text*time.Duration(len(texts))):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	e.mu.Lock()
	e.texts += len(texts)
	e.mu.Unlock()
	vectors, model := make([]string, len(texts)), gjson.GetBytes(body, "model").Raw
	for i, text := range texts {
		number, _, _ := strings.Cut(text, " ")
		if vectors[i] = "[" + number + strings.Repeat(",0.123456789", e.numbers) + "]"; r.URL.Path == "/v1/embeddings" {
			vectors[i] = fmt.Sprintf(`{"object":"embedding","embedding":%s,"index":%d}`, vectors[i], i)
		}
	}
	form := `{"model":%s,"embeddings":[%s],"total_duration":1,"prompt_eval_count":%d}`
	if r.URL.Path == "/v1/embeddings" {
		form = `{"object":"list","model":%s,"data":[%s],"usage":{"prompt_tokens":%d,"total_tokens":%[3]d}}`
	}
	return respond(200, fmt.Sprintf(form, model, strings.Join(vectors, ","), 3*len(texts)), "Content-Type", "application/json"), nil
}

// embedders is a cluster of the nodes a, b, c and so on, with the real scheduler.
type embedders struct {
	*holders
	nodes   []*cluster.Node
	engines []*embedder
}

// newEmbedders takes each engine's milliseconds for a text. prepare may change the nodes.
func newEmbedders(t *testing.T, prepare func([]*cluster.Node), milliseconds ...float64) *embedders {
	c := &embedders{}
	for i, ms := range milliseconds {
		c.nodes = append(c.nodes, ollamaWith(cluster.NodeID(rune('a'+i)), "e", "1"))
		text := time.Duration(ms * float64(time.Millisecond))
		c.engines = append(c.engines, &embedder{text: text, overhead: 2 * time.Millisecond, slot: make(chan struct{}, 1)})
	}
	if prepare != nil {
		prepare(c.nodes)
	}
	c.holders = newHolders(t, c.nodes...)
	serve := func(node string, r *http.Request) (*http.Response, error) { return c.engines[node[0]-'a'].serve(r) }
	c.g.deps.Engines = transport(func(r *http.Request) (*http.Response, error) { return serve("a", r) })
	c.g.deps.Peers = transport(func(r *http.Request) (*http.Response, error) { return serve(r.URL.Host, r) })
	c.g.deps.Scratch = t.TempDir()
	return c
}

func numberedTexts(n int) []string {
	texts := make([]string, n)
	for i := range texts {
		texts[i] = fmt.Sprint(i, " is a text")
	}
	return texts
}

func batchOf(texts []string, more string) string {
	input, _ := json.Marshal(texts)
	return `{"model":"e","input":` + string(input) + more + `}`
}

// embed sends a batch, checks the whole response, and returns how long it took.
func (c *embedders) embed(t *testing.T, path string, texts []string) time.Duration {
	t.Helper()
	began := time.Now()
	w := do(c, "POST", path, batchOf(texts, ""))
	var got struct {
		Embeddings [][]float64
		Data       []struct {
			Index     int
			Embedding []float64
		}
		Count int `json:"prompt_eval_count"`
		Usage struct {
			Total int `json:"total_tokens"`
		}
	}
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || w.Code != 200 || got.Count+got.Usage.Total != 3*len(texts) {
		t.Errorf("%d, %v, %d tokens: %.300s", w.Code, err, got.Count+got.Usage.Total, w.Body)
	}
	for i, entry := range got.Data {
		if entry.Index == i {
			got.Embeddings = append(got.Embeddings, entry.Embedding)
		}
	}
	for i := range texts {
		if len(got.Embeddings) != len(texts) || got.Embeddings[i][0] != float64(i) {
			t.Errorf("%d vectors for %d inputs, or vector %d is of another text", len(got.Embeddings), len(texts), i)
			break
		}
	}
	return time.Since(began)
}

// bound returns the time in which all engines together could embed so many texts.
func (c *embedders) bound(texts int) time.Duration {
	rate := 0.0
	for _, e := range c.engines {
		rate += 1 / float64(e.text)
	}
	return time.Duration(float64(texts) / rate)
}

func TestABatchTakesLittleLongerThanAllEnginesTogetherNeed(t *testing.T) {
	for _, tc := range []struct {
		ms    []float64
		texts int
	}{
		{[]float64{100, 333, 750}, 200},
		{[]float64{75, 33, 10}, 200},
		{[]float64{20, 20, 20}, 100},
		{[]float64{900, 5}, 300},
		{[]float64{2, 2000, 2}, 1000},
		{[]float64{50, 60, 70, 80, 90, 100, 200, 300}, 400},
	} {
		for _, path := range []string{"/api/embed", "/v1/embeddings"} {
			synctest.Test(t, func(t *testing.T) {
				c := newEmbedders(t, nil, tc.ms...)
				for i := range 3 {
					if took, bound := c.embed(t, path, numberedTexts(tc.texts)), c.bound(tc.texts); took > bound*5/4 {
						t.Errorf("%v on %s: batch %d took %v, and the engines need %v", tc.ms, path, i, took, bound)
					}
				}
			})
		}
	}
}

func TestABatchIsNotSlowerThanItsBestEngineAlone(t *testing.T) {
	for name, tc := range map[string]struct {
		ms       []float64
		overhead time.Duration
		texts    int
	}{
		"one holder":                          {[]float64{10}, 10 * time.Millisecond, 2000},
		"one holder and a short batch":        {[]float64{2}, 10 * time.Millisecond, 100},
		"one that loads for each request":     {[]float64{10}, 2 * time.Second, 5000},
		"a short batch beside a slow machine": {[]float64{400, 1}, 2 * time.Millisecond, 100},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newEmbedders(t, nil, tc.ms...)
			best := c.engines[len(c.engines)-1]
			best.overhead = tc.overhead
			alone := best.overhead + best.text*time.Duration(tc.texts)
			first := c.embed(t, "/api/embed", numberedTexts(tc.texts))
			if took := c.embed(t, "/api/embed", numberedTexts(tc.texts)); took > alone*21/20 || first > alone*4/3+50*time.Millisecond {
				t.Errorf("%s: %v, then %v; the engine alone needs %v", name, first, took, alone)
			}
		})
	}
}

func TestWhatIsNoLargeBatchPassesAsItCame(t *testing.T) {
	many := numberedTexts(200)
	for name, body := range map[string]string{
		"few texts":          batchOf(many[:32], ""),
		"one long text":      batchOf([]string{strings.Repeat("1 ", 10_000)}, `,"truncate":false`),
		"one list of tokens": `{"model":"e","input":[` + strings.Repeat("1,", 1000) + `1]}`,
		"an unload":          batchOf(many, `,"keep_alive":0`),
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newHolders(t, ollamaWith("a", "e", "1"), ollamaWith("b", "e", "1"))
			if w := do(h, "POST", "/api/embed", body); w.Code != 200 || !slices.Equal(h.bodies, []string{body}) {
				t.Errorf("%s: %d, and %d requests", name, w.Code, len(h.bodies))
			}
		})
	}
}

func TestASearchQueryDoesNotWaitBehindBatches(t *testing.T) {
	for _, ms := range [][]float64{{20}, {10, 33, 75}} {
		for _, batches := range []int{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				c := newEmbedders(t, nil, ms...)
				var all sync.WaitGroup
				for range batches {
					all.Go(func() { c.embed(t, "/api/embed", numberedTexts(3000)) })
				}
				for range 10 {
					time.Sleep(730 * time.Millisecond)
					if took := c.embed(t, "/api/embed", numberedTexts(1)); took > time.Duration(batches)*600*time.Millisecond {
						t.Errorf("%v, %d batches: a query took %v", ms, batches, took)
					}
				}
				all.Wait()
			})
		}
	}
}

func TestPiecesStayShortIfTheirTimesVary(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	const text, seconds = 300.0, 0.15
	long, all := 0, 0
	for range 100 {
		var p pace
		for range 20 {
			texts := max(1, math.Floor(p.size(math.Inf(1), true)/text))
			if all++; texts*seconds > 2*pieceTime {
				long++
			}
			p.learn(measurement{weight: texts * text, took: time.Duration(texts * seconds * (1 + random.Float64()) * float64(time.Second))})
		}
	}
	if long > all/100 {
		t.Errorf("%d of %d pieces take more than twice their time", long, all)
	}
}

func TestBatchesTakeTurnsAtTheFastEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, nil, 5, 100)
		var all sync.WaitGroup
		all.Go(func() { c.embed(t, "/api/embed", numberedTexts(10_000)) })
		time.Sleep(3 * time.Second)
		if took, bound := c.embed(t, "/api/embed", numberedTexts(1000)), c.bound(1000); took > 3*bound {
			t.Errorf("beside another batch, one of %v took %v", bound, took)
		}
		all.Wait()
		if took, bound := time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)), c.bound(11_000); took > bound*11/10 {
			t.Errorf("both took %v, and the engines need %v", took, bound)
		}
	})
}

func TestWhichMachinesHelpWithABatch(t *testing.T) {
	const gb = 1 << 30
	chatInMemory := func(n *cluster.Node, room int64) {
		n.Room = &cluster.Room{Fast: cluster.Memory{Total: room}, All: cluster.Memory{Total: room}}
		n.Models[0].Size = 2 * gb
		n.Models = append(n.Models, cluster.Model{Name: "chat", Digest: "c", Size: 7 * gb})
		n.Loaded = []cluster.Loaded{{Name: "chat", Size: 7 * gb, VRAM: 7 * gb}}
	}
	for name, tc := range map[string]struct {
		change func(b *cluster.Node)
		helps  bool
	}{
		"an equal one":                     {func(*cluster.Node) {}, true},
		"one with room beside its chat":    {func(b *cluster.Node) { chatInMemory(b, 24*gb) }, true},
		"one that would evict its chat":    {func(b *cluster.Node) { chatInMemory(b, 8*gb) }, false},
		"one with another digest":          {func(b *cluster.Node) { b.Models[0].Digest = "2" }, false},
		"one that would cut a text":        {func(b *cluster.Node) { b.Models[0].Context, b.Loaded[0].ContextLength = 256, 256 }, false},
		"one that an operator is draining": {func(b *cluster.Node) { b.State = cluster.Draining }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newEmbedders(t, func(nodes []*cluster.Node) { tc.change(nodes[1]) }, 20, 20)
			texts := numberedTexts(1000)
			texts[700] += strings.Repeat(" a", 150)
			var all sync.WaitGroup
			for range 2 { // the second finds the first machine busy
				all.Go(func() { c.embed(t, "/v1/embeddings", texts) })
				time.Sleep(time.Second)
			}
			all.Wait()
			if b := c.engines[1]; tc.helps && b.texts < 800 || !tc.helps && b.requests > 0 {
				t.Errorf("%s got %d requests with %d texts", name, b.requests, b.texts)
			}
		})
	}
}

func TestALostPieceIsRepeatedElsewhereAndOneRequestIsBooked(t *testing.T) {
	answering := func(status int, body string) func(*http.Request) (*http.Response, error) {
		return func(*http.Request) (*http.Response, error) { return respond(status, body), nil }
	}
	for name, fail := range map[string]func(*http.Request) (*http.Response, error){
		"dies":            func(*http.Request) (*http.Response, error) { return nil, errors.New("connection reset") },
		"freezes":         func(r *http.Request) (*http.Response, error) { <-r.Context().Done(); return nil, r.Context().Err() },
		"fails":           answering(500, `{"error":"out of memory"}`),
		"loses a runner":  answering(500, `{"error":"model runner has unexpectedly stopped"}`),
		"loses the model": answering(404, `{"error":"model not found"}`),
		"omits vectors":   answering(200, `{"embeddings":[]}`),
		"breaks off":      answering(200, `{"embeddings":[[1`),
	} {
		for _, from := range []int{1, 4} {
			synctest.Test(t, func(t *testing.T) {
				c, ledger := newEmbedders(t, nil, 20, 20), &spending{}
				c.g.deps.Ledger = ledger
				c.engines[0].fault = func(r *http.Request, n int, _ []string) (*http.Response, error) {
					if n < from {
						return nil, nil
					}
					return fail(r)
				}
				if took := c.embed(t, "/api/embed", numberedTexts(300)); took > 6500*time.Millisecond || c.engines[1].requests < 5 {
					t.Errorf("an engine %s at piece %d: %v", name, from, took)
				}
				if ledger.requests.Load() != 1 || ledger.prompt.Load() != 900 {
					t.Errorf("an engine %s at piece %d: booked %d requests, %d tokens", name, from, ledger.requests.Load(), ledger.prompt.Load())
				}
			})
		}
	}
}

func TestASlowEngineEndsItsBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, nil, 15_000)
		if c.embed(t, "/api/embed", numberedTexts(70)); c.engines[0].texts != 70 {
			t.Errorf("%d texts were embedded", c.engines[0].texts)
		}
	})
}

func TestAClientThatLeavesEndsAllPieces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, nil, 20, 20)
		w := do(c, "POST", "/api/embed", batchOf(numberedTexts(1000), ""), "X-Deadline", "2s")
		if took := c.embed(t, "/api/embed", numberedTexts(1)); w.Code != 504 || took > 25*time.Millisecond || c.g.bodies.held.Load() != 0 {
			t.Errorf("%d, the next request took %v, and %d bytes are held", w.Code, took, c.g.bodies.held.Load())
		}
	})
}

func TestABatchIsTranslatedPieceByPiece(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, func(nodes []*cluster.Node) {
			for i, n := range nodes {
				nodes[i] = serverWith(n.ID, "llamacpp", 1, "e")
				nodes[i].Engine.Routes = []string{"/v1/embeddings"}
			}
		}, 20, 20)
		c.engines[0].numbers, c.engines[1].numbers = 2, 2
		w := do(c, "POST", "/api/embed", batchOf(numberedTexts(200), `,"dimensions":2`))
		got := gjson.Parse(w.Body.String())
		vectors := got.Get("embeddings").Array()
		if len(vectors) != 200 || got.Get("prompt_eval_count").Int() != 600 || c.engines[0].texts == 0 || c.engines[1].texts == 0 {
			t.Fatalf("%d: %.300s", w.Code, w.Body)
		}
		for i, vector := range vectors { // it has the length 1 now
			if v := vector.Array(); len(v) != 2 || math.Round(v[0].Num/v[1].Num*0.123456789) != float64(i) {
				t.Fatalf("vector %d is %s", i, vector)
			}
		}
	})
}

func TestOneTextThatNoEngineTakesGivesItsErrorInBoundedMemory(t *testing.T) {
	testenv.Tier(t, "heavy")
	const refusal = `{"error":"the input length exceeds the context length"}`
	texts := numberedTexts(100_000)
	texts[99_000] += strings.Repeat(" a", 10_000)
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, nil, 0.1, 0.1, 0.1)
		var before, at runtime.MemStats
		var once sync.Once
		for _, e := range c.engines {
			e.numbers = 64 // 77 MB in all
			e.fault = func(_ *http.Request, _ int, got []string) (*http.Response, error) {
				if !slices.Contains(got, texts[99_000]) {
					return nil, nil
				}
				once.Do(func() { runtime.GC(); runtime.ReadMemStats(&at) })
				return respond(400, refusal), nil
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&before)
		w := do(c, "POST", "/api/embed", batchOf(texts, `,"truncate":false`))
		if grown := int64(at.HeapAlloc - before.HeapAlloc); w.Code != 400 || w.Body.String() != refusal || grown > 40<<20 {
			t.Errorf("%d %.200s, with %d bytes of memory", w.Code, w.Body, grown)
		}
		left, _ := os.ReadDir(c.g.deps.Scratch)
		if all := c.engines[0].texts + c.engines[1].texts + c.engines[2].texts; all > len(texts) {
			t.Errorf("%d texts were embedded", all)
		}
		if len(left) > 0 || c.g.tempFileBytes.Load() != 0 || c.g.bodies.held.Load() != 0 {
			t.Errorf("left: %v, %d bytes in files and %d in memory", left, c.g.tempFileBytes.Load(), c.g.bodies.held.Load())
		}
	})
}

func TestVectorsDoNotFillASmallDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, func(nodes []*cluster.Node) { nodes[0].DiskFree = 1000 }, 20, 20)
		c.engines[0].numbers, c.engines[1].numbers, c.g.bodies.max = 30, 30, 50_000
		c.embed(t, "/v1/embeddings", numberedTexts(500))
		if all := c.engines[0].texts + c.engines[1].texts; all == 500 {
			t.Error("the vectors have waited in a file")
		}
	})
}

func TestVectorsWaitInAFileOrTheBatchGoesWhole(t *testing.T) {
	for _, disk := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newEmbedders(t, nil, 20, 20)
			c.engines[0].numbers, c.engines[1].numbers, c.g.bodies.max = 30, 30, 50_000
			if !disk {
				c.g.tempFileBytes.Store(maxTempFiles)
			}
			c.embed(t, "/v1/embeddings", numberedTexts(500))
			if all := c.engines[0].texts + c.engines[1].texts; (all == 500) != disk {
				t.Errorf("with a disk: %v; %d texts were embedded", disk, all)
			}
		})
	}
}

func TestARedirectEndsABatchAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newEmbedders(t, nil, 10, 10)
		for _, e := range c.engines {
			e.fault = func(*http.Request, int, []string) (*http.Response, error) { return respond(302, "sign in first"), nil }
		}
		w := do(c, "POST", "/api/embed", batchOf(numberedTexts(10_000), ""))
		if asked := max(c.engines[0].requests, c.engines[1].requests); w.Code != 302 || asked != 1 {
			t.Errorf("%d %.200s, after %d requests to one engine", w.Code, w.Body, asked)
		}
	})
}
