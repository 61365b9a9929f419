package e2e

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

func TestRerankersScoreAsLlamaServerDoes(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc := startRerankingPC(t, newest(t))
	queries, documents := tinymodel.RerankerExamples()
	documents = append(documents, "", "Größe, 日本語 and {query}")

	// The headless model has the weights of the one with a head, so the difference of its logprobs is that head's logit.
	for kind, reference := range map[tinymodel.RerankerKind]tinymodel.RerankerKind{
		tinymodel.XLMRoBERTa: tinymodel.XLMRoBERTa, tinymodel.Qwen3: tinymodel.Qwen3, tinymodel.Qwen3Headless: tinymodel.Qwen3,
	} {
		t.Run(string(kind), func(t *testing.T) {
			model := string(kind) + "-reranker"
			create(t, pc.url, model, rerankerFile(t, tinymodel.RerankerSpec{Kind: kind}))
			llama := referenceServer(t, rerankerFile(t, tinymodel.RerankerSpec{Kind: reference}), "--reranking")

			var got, want []float64
			for _, query := range queries {
				got = append(got, scoresFrom(t, pc.url, model, query, documents)...)
				want = append(want, scoresFrom(t, llama, model, query, documents)...)
			}
			if kind == tinymodel.XLMRoBERTa {
				for i, logit := range want {
					want[i] = 1 / (1 + math.Exp(-logit))
				}
			}

			span := slices.Max(want) - slices.Min(want)
			t.Logf("the scores span %.2f, and differ by at most %.4f", span, expectScores(t, got, want))
			if span < 0.5 {
				t.Errorf("the reference scores span %.2f, want at least 0.5", span)
			}
		})
	}
}

func TestOnlyTheEndOfALongDocumentIsLost(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc := startRerankingPC(t, newest(t))
	queries, documents := tinymodel.RerankerExamples()
	long := func(text string) string { return strings.Repeat(text+" ", 100_000/len(text)) }

	for _, kind := range []tinymodel.RerankerKind{tinymodel.XLMRoBERTa, tinymodel.BERT, tinymodel.Qwen3, tinymodel.Qwen3Headless} {
		model := string(kind) + "-reranker"
		create(t, pc.url, model, rerankerFile(t, tinymodel.RerankerSpec{Kind: kind}))

		got := scoresFrom(t, pc.url, model, queries[0], []string{long(documents[0]), documents[2], long(documents[0]) + documents[1]})
		expectScores(t, got, []float64{got[0], scoresFrom(t, pc.url, model, queries[0], documents[2:3])[0], got[0]})

		// A long query leaves room for the documents.
		if got := scoresFrom(t, pc.url, model, long(queries[0]), documents[:2]); got[0] == got[1] {
			t.Errorf("%s: got %v with a long query, want two different scores", kind, got)
		}
	}
}

func TestEachClientGetsItsFormatOfReranking(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc := startRerankingPC(t, newest(t))
	create(t, pc.url, "chat", filepath.Join(engineDir(t), "noise.gguf"))
	create(t, pc.url, "ranker", rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa}))
	create(t, pc.url, "no-pooler", rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.BERTWithoutPooler}))
	two := []string{"tea", "tea"}

	for _, tc := range []struct {
		path, body string
		status     int
		field      string
		want       string
	}{
		{"/v1/rerank", rerankBody("ranker", "q", two, "top_n", 1), 200, "[model,results.#,usage.total_tokens.@this]", `["ranker",1,`},
		{"/v2/rerank", `{"model":"ranker","query":"q","documents":[{"text":"tea"}],"top_n":null,"return_documents":true}`, 200, "results.0.document", `{"text":"tea"}`},
		{"/api/rerank", rerankBody("ranker", "q", two, "keep_alive", 0), 200, "results.#.document", `["tea","tea"]`},
		{"/rerank", `{"model":"ranker","query":"q","texts":["tea"],"return_text":true}`, 200, "0.[index,text]", `[0,"tea"]`},
		{"/v2/rerank", rerankBody("ranker", "q", two), 200, "meta.billed_units", `{"search_units":1}`},
		{"/v1/rerank", rerankBody("ranker", "q", two, "return_documents", "true"), 200, "results.0.document", `{"text":"tea"}`},
		{"/v1/rerank", rerankBody("ranker", "q", []string{}), 200, "results", `[]`},

		{"/v1/rerank", rerankBody("ranker", " ", two), 400, "error.message", "query must be"},
		{"/api/rerank", `{"model":"ranker","query":"q","documents":[1]}`, 400, "error", "document 0 must be"},
		{"/v1/rerank", rerankBody("ranker", "q", make([]string, 1001)), 400, "error.message", "at most 1000 documents"},
		{"/v1/rerank", rerankBody("chat", "q", two), 400, "error.message", "bge-reranker-v2-m3"},
		{"/v1/rerank", rerankBody("no-pooler", "q", two), 400, "error.message", "lacks the pooler"},
		{"/v1/rerank", rerankBody("missing", "q", two), 404, "error.message", "not found"},
		{"/rerank", `{"query":"q","texts":["tea"]}`, 400, "error.message", "model is required"},
	} {
		status, text := ask(t, "POST", pc.url+tc.path, tc.body)
		if status != tc.status || !strings.Contains(gjson.Get(text, tc.field).Raw, tc.want) {
			t.Errorf("%s %.100s: got %d %.300s, want %d with %s", tc.path, tc.body, status, text, tc.status, tc.want)
		}
	}

	// TEI's clients name no model, which works once there is only one reranker.
	ask(t, "DELETE", pc.url+"/api/delete", `{"model":"no-pooler"}`)
	if status, text := ask(t, "POST", pc.url+"/rerank", `{"query":"q","texts":["tea"]}`); status != http.StatusOK {
		t.Errorf("without a model, got %d %s, want a score", status, text)
	}
	if log := pc.ollama.output.String(); strings.Contains(log, "terminated") || strings.Contains(log, "Load failed") {
		t.Error("a runner has failed")
	}
}

func TestAScoringCopyIsMadeOnceAndGoesWithItsModel(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc := startRerankingPC(t, newest(t))
	queries, documents := tinymodel.RerankerExamples()
	create(t, pc.url, "ranker", rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa}))
	eventually(t, "the node knows that the model reranks", func() bool {
		return slices.ContainsFunc(nodeOf(t, pc.member, pc.name).Models, func(m cluster.Model) bool { return m.Reranker != "" })
	})
	own := pc.blobs(t)
	made := func() int { return strings.Count(pc.output.String(), "making the scoring copy") }
	lists := func(route, want string) {
		t.Helper()
		eventually(t, route+" lists "+want, func() bool { return namesIn(t, route) == want })
	}

	// This is the request of `ollama run`, with which the model itself would crash Ollama's runner.
	var clients sync.WaitGroup
	clients.Go(func() { ask(t, "POST", pc.url+"/api/generate", `{"model":"ranker"}`) })
	for range 8 {
		clients.Go(func() { ask(t, "POST", pc.url+"/v1/rerank", rerankBody("ranker", queries[0], documents)) })
	}
	clients.Wait()
	want := scoresFrom(t, pc.url, "ranker", queries[0], documents)
	if made() != 1 || loadsIn(pc.ollama) != 1 {
		t.Errorf("got %d copies and %d loads, want one of each", made(), loadsIn(pc.ollama))
	}
	lists(pc.engine+"/api/tags", `["ranker:latest"]`)
	lists(pc.url+"/api/ps", `["ranker:latest"]`)

	// These are the requests of `ollama stop`, and of a program that pins a model.
	ask(t, "POST", pc.url+"/api/generate", `{"model":"ranker","keep_alive":0}`)
	lists(pc.engine+"/api/ps", `[]`)
	if status, text := ask(t, "POST", pc.url+"/api/generate", `{"model":"ranker","keep_alive":-1}`); status != http.StatusOK {
		t.Errorf("got %d %s, want the model loaded", status, text)
	}
	eventually(t, "the model is pinned", func() bool {
		_, ps := ask(t, "GET", pc.url+"/api/ps", "")
		return gjson.Get(ps, "models.0.name").Str == "ranker:latest" && time.Until(gjson.Get(ps, "models.0.expires_at").Time()) > time.Hour
	})

	// The node finds its copy again, and the loaded model serves on.
	pc.stop(t)
	pc.start(t)
	pc.up(t)
	lists(pc.url+"/api/ps", `["ranker:latest"]`)
	expectScores(t, scoresFrom(t, pc.url, "ranker", queries[0], documents), want)
	if made() != 0 || loadsIn(pc.ollama) != 2 {
		t.Errorf("after the node's restart, got %d copies and %d loads, want none more", made(), loadsIn(pc.ollama))
	}

	pc.pruneOnRestart(t)
	if got := pc.blobs(t); !slices.Equal(got, own) {
		t.Fatalf("got the blobs %v, want Ollama to have pruned all but %v", got, own)
	}
	pc.up(t)
	expectScores(t, scoresFrom(t, pc.url, "ranker", queries[0], documents), want)

	// An update gets a copy of its own.
	first := pc.blobs(t)
	create(t, pc.url, "ranker", rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.BERT}))
	if got := scoresFrom(t, pc.url, "ranker", queries[0], documents); slices.Equal(got, want) {
		t.Errorf("got the old model's scores %v after an update", got)
	}
	eventually(t, "the old copy is gone", func() bool {
		return !slices.ContainsFunc(pc.blobs(t), func(file string) bool { return slices.Contains(first, file) && !slices.Contains(own, file) })
	})

	ask(t, "DELETE", pc.engine+"/api/delete", `{"model":"ranker"}`)
	eventually(t, "no blob is left", func() bool { return len(pc.blobs(t)) == 0 })
	lists(pc.engine+"/api/ps", `[]`)
}

func TestANodeThatCannotMakeAScoringCopySaysWhy(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	file := rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa})
	withSettings := func(settings string) func(*testing.T, *rerankingPC) {
		return func(t *testing.T, pc *rerankingPC) {
			pc.stop(t)
			pc.models = quietModels + ", " + settings
			pc.start(t)
			pc.up(t)
		}
	}
	damage := func(t *testing.T, pc *rerankingPC) {
		for _, blob := range pc.blobs(t) {
			if data, _ := os.ReadFile(blob); strings.HasPrefix(string(data), "GGUF") {
				data[len(data)-100] ^= 0xff
				if err := os.WriteFile(blob, data, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
	}

	for name, tc := range map[string]struct {
		prepare func(*testing.T, *rerankingPC)
		want    string
	}{
		"a full disk":     {withSettings("disk_reserve_bytes: 900000000000000"), "not enough disk space"},
		"without copies":  {withSettings("scoring_copies: false"), "models.scoring_copies"},
		"damaged weights": {damage, "damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			pc := startRerankingPC(t, newest(t))
			create(t, pc.url, "ranker", file)
			tc.prepare(t, pc)
			before := pc.blobs(t)

			status, text := ask(t, "POST", pc.url+"/v1/rerank", rerankBody("ranker", "q", []string{"tea"}))
			if status != http.StatusNotImplemented || !strings.Contains(text, tc.want) {
				t.Errorf("got %d %s, want 501 with %q", status, text, tc.want)
			}
			if got := pc.blobs(t); len(got) != len(before) || loadsIn(pc.ollama) > 0 {
				t.Errorf("got the blobs %v and %d loads, want %v and none", got, loadsIn(pc.ollama), before)
			}
		})
	}
}

func TestAnOllamaWhoseFolderCannotBeReadReranks(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	file := rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.Qwen3})
	engine, _ := lockedOllama(t)
	create(t, engine, "ranker", file)
	pc := form(t, &member{name: "pc", dataDir: filepath.Join(t.TempDir(), "pc"), args: []string{"--engine-url", engine}})[0]

	queries, documents := tinymodel.RerankerExamples()
	want := scoresFrom(t, referenceServer(t, file, "--reranking"), "ranker", queries[0], documents)
	expectScores(t, scoresFrom(t, pc.url, "ranker", queries[0], documents), want)
	if spooled, _ := filepath.Glob(filepath.Join(pc.dataDir, "spool", "blobs", "*.data")); len(spooled) > 0 {
		t.Errorf("got %v in the spool, want nothing", spooled)
	}
}

func TestRerankingIsSpreadAndSurvivesANodesDeath(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, realMember(t, "a"), realMember(t, "b"), realMember(t, "c"))
	create(t, c[0].url, "ranker", rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa, Size: 4 << 20}))
	if text, code := run(t, "pull", "ranker", "--replicas", "all", "--api", c[0].url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}

	queries, examples := tinymodel.RerankerExamples()
	var documents []string
	for i := range 200 {
		documents = append(documents, strings.Repeat(examples[i%len(examples)], 1+i%7)+fmt.Sprint(i))
	}

	// With keep_alive 0, a request stays whole.
	_, whole := ask(t, "POST", c[0].url+"/v1/rerank", rerankBody("ranker", queries[0], documents, "keep_alive", 0))
	want := make([]float64, len(documents))
	for _, r := range gjson.Get(whole, "results").Array() {
		want[r.Get("index").Int()] = r.Get("relevance_score").Num
	}

	// Only a batch that takes long is worth a load, which would depend on this machine's speed.
	if text, code := run(t, "place", "ranker", "--preload", "--api", c[0].url); code != 0 {
		t.Fatalf("place: %d %s", code, text)
	}
	eventually(t, "the entry node sees the model loaded everywhere", func() bool {
		_, text := ask(t, "POST", c[0].url+"/api/v1/schedule/explain?path=/v1/rerank", rerankBody("ranker", "q", examples))
		return gjson.Get(text, "candidates.#(loaded==true)#|#").Int() == 3
	})

	served := func() float64 {
		_, text := ask(t, "GET", c[1].url+"/metrics", "")
		_, rest, _ := strings.Cut(text, "\nollamamax_peer_requests_total ")
		return gjson.Parse(rest).Num
	}
	before := served()
	expectScores(t, scoresFrom(t, c[0].url, "ranker", queries[0], documents), want)
	if served() == before {
		t.Error("got no piece served by another node, want the batch spread")
	}

	// The node stands still with its next piece, and then dies.
	c[1].freeze(t)
	killed := time.AfterFunc(200*time.Millisecond, func() { c[1].crash(t) })
	defer killed.Stop()
	status, text := ask(t, "POST", c[0].url+"/v1/rerank", rerankBody("ranker", queries[0], documents, "top_n", 3))
	if best := gjson.Get(text, "results.#.relevance_score").Array(); status != http.StatusOK || len(best) != 3 {
		t.Fatalf("got %d %.300s, want three results", status, text)
	} else {
		sorted := slices.Sorted(slices.Values(want))
		expectScores(t, []float64{best[2].Num, best[1].Num, best[0].Num}, sorted[len(sorted)-3:])
	}
	if got, want := gjson.Get(text, "usage.total_tokens").Int(), gjson.Get(whole, "usage.total_tokens").Int(); got != want {
		t.Errorf("got %d tokens, want %d", got, want)
	}
	expectScores(t, scoresFrom(t, c[0].url, "ranker", queries[0], documents), want)
}

// TestFieldTrainedRerankerHasTheOriginalScores compares with the scores that the original weights give in PyTorch.
func TestFieldTrainedRerankerHasTheOriginalScores(t *testing.T) {
	testenv.Tier(t, "e2e")
	file := filepath.Join(trainedDir(t), "rerank.gguf")
	data, err := os.ReadFile("../../shared/data/rerank.json")
	if err != nil {
		t.Skip("needs the reference scores in ../shared/data/rerank.json")
	}
	var reference struct {
		Queries []struct {
			Query     string
			Documents []struct {
				Text  string
				Score float64
			}
		}
	}
	if err := json.Unmarshal(data, &reference); err != nil || len(reference.Queries) == 0 {
		t.Fatalf("got %d queries and %v, want some", len(reference.Queries), err)
	}

	pc := startRerankingPC(t, newest(t))
	create(t, pc.url, "ranker", file)
	var largest float64
	for _, q := range reference.Queries {
		var documents []string
		var want []float64
		for _, d := range q.Documents {
			documents = append(documents, d.Text)
			want = append(want, d.Score)
		}

		got := scoresFrom(t, pc.url, "ranker", q.Query, documents)
		largest = max(largest, expectScores(t, got, want))
		for i := range want {
			for j := range i {
				if (got[i] < got[j]) != (want[i] < want[j]) {
					t.Errorf("%s: got the scores %v, want the order of %v", q.Query, got, want)
				}
			}
		}
	}
	t.Logf("%d queries; the scores differ by at most %.4f", len(reference.Queries), largest)
}
