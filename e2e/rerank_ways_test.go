package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// startWithReranker returns a node whose Ollama has the model "ranker", and that model's file.
func startWithReranker(t *testing.T, size int64) (pc *rerankingPC, file string) {
	t.Helper()
	pc = startRerankingPC(t, newest(t))
	file = rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa, Size: size})
	create(t, pc.url, "ranker", file)
	return pc, file
}

// expectReranking checks that each route at url ranks the documents as the node at reference does.
func expectReranking(t *testing.T, url, reference string, routes ...string) {
	t.Helper()
	queries, documents := tinymodel.RerankerExamples()
	body := rerankBody("ranker", queries[0], documents)
	_, text := ask(t, "POST", reference+"/v1/rerank", body)
	want := gjson.Get(text, "results.#.index").Raw

	for _, route := range routes {
		status, text := ask(t, "POST", url+route, body)
		if status != http.StatusOK || gjson.Get(text, "results.#.index").Raw != want {
			t.Errorf("%s: got %d %.300s, want the order %s", route, status, text, want)
		}
	}
}

func TestANodeThatIsKilledDuringAScoringCopyLeavesNothingBehind(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc, _ := startWithReranker(t, 20<<20)
	own := pc.blobs(t)

	go func() {
		body := strings.NewReader(rerankBody("ranker", "q", []string{"tea"}))
		if resp, err := http.Post(pc.url+"/v1/rerank", "application/json", body); err == nil {
			resp.Body.Close()
		}
	}()

	// The record is written just before the upload, which is too short for the interval of eventually.
	isUploading := func() bool {
		records, _ := filepath.Glob(filepath.Join(pc.dataDir, "spool", "scoring", "*.json"))
		return len(records) > 0 && len(pc.blobs(t)) > len(own)
	}
	for began := time.Now(); !isUploading(); time.Sleep(time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatal("the upload has not begun")
		}
	}
	pc.crash(t)

	pc.start(t)
	pc.up(t)
	scoresFrom(t, pc.url, "ranker", "q", []string{"tea"})
	if got := pc.blobs(t); len(got) != len(own)+3 {
		t.Errorf("got the blobs %v, want %v and the three of one copy", got, own)
	}

	ask(t, "DELETE", pc.url+"/api/delete", `{"model":"ranker"}`)
	eventually(t, "no blob is left", func() bool { return len(pc.blobs(t)) == 0 })
}

// startWithOwnShow returns the URL of a node whose Ollama has the model "ranker". The function show stands in front of its /api/show.
func startWithOwnShow(t *testing.T, show func(w http.ResponseWriter, r *http.Request, ollama http.Handler)) string {
	t.Helper()
	pc := &rerankingPC{home: t.TempDir(), listen: freeAddr(t)}
	pc.startOllama(t, newest(t))
	create(t, "http://"+pc.listen, "ranker", rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa}))

	ollama := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: pc.listen})
	routes := http.NewServeMux()
	routes.Handle("/", ollama)
	routes.HandleFunc("/api/show", func(w http.ResponseWriter, r *http.Request) { show(w, r, ollama) })
	proxy := httptest.NewServer(routes)
	t.Cleanup(proxy.Close)

	pc.member = &member{name: "pc", dataDir: filepath.Join(t.TempDir(), "pc"), engine: proxy.URL, args: []string{"--engine-url", proxy.URL}}
	form(t, pc.member)
	return pc.url
}

// After a start with many models on a slow disk, it takes the node several probes to describe all of them.
func TestAModelThatIsNotDescribedYetReranks(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	var hasAsked atomic.Bool
	var missed atomic.Int64
	node := startWithOwnShow(t, func(w http.ResponseWriter, r *http.Request, ollama http.Handler) {
		if !hasAsked.Load() || missed.Add(1) <= 4 {
			time.Sleep(1500 * time.Millisecond) // longer than a probe waits
		}
		ollama.ServeHTTP(w, r)
	})

	hasAsked.Store(true)
	scoresFrom(t, node, "ranker", "q", []string{"tea"})
}

// Status 501 lets another node with the model try.
func TestAModelThatOllamaFailsToDescribeIsNotSaidToLackAHead(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	node := startWithOwnShow(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		http.Error(w, `{"error":"input/output error"}`, http.StatusInternalServerError)
	})

	status, text := ask(t, "POST", node+"/v1/rerank", rerankBody("ranker", "q", []string{"tea"}))
	if status != http.StatusNotImplemented || !strings.Contains(text, "ollama show") {
		t.Errorf("got %d %s, want 501 and the advice to run ollama show", status, text)
	}
}

func TestConnectServesEachRouteForReranking(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc, _ := startWithReranker(t, 0)
	addr := freeAddr(t)
	start(t, []string{"HOME=" + homeDir(t)}, binary,
		"connect", pc.url, "--token", pc.newKeyFor(t, "ann"), "--listen", addr, "--data-dir", t.TempDir())
	eventually(t, "connect responds", func() bool { return responds("http://" + addr + "/api/tags") })

	expectReranking(t, "http://"+addr, pc.url, dialect.RerankRoutes...)
}

func TestRerankingObeysAKeysRestrictionsAndCountsAsUsage(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	pc, _ := startWithReranker(t, 0)
	queries, documents := tinymodel.RerankerExamples()
	body := rerankBody("ranker", queries[0], documents)
	keyFor := func(user string, flags ...string) []string {
		return []string{"Authorization", "Bearer " + pc.newKeyFor(t, user, flags...)}
	}

	barred := keyFor("bob", "--models", "chat")
	for _, route := range dialect.RerankRoutes {
		for _, body := range []string{body, `{"query":"q","texts":["tea"]}`} {
			if status, text := ask(t, "POST", pc.url+route, body, barred...); status == http.StatusOK {
				t.Errorf("%s: got %.200s with a key for another model, want an error", route, text)
			}
		}
	}

	if status, text := ask(t, "POST", pc.url+"/rerank", `{"query":"q","texts":["tea"]}`, keyFor("eve", "--models", "ranker")...); status != http.StatusOK {
		t.Errorf("without a model, got %d %s, want a score from the key's reranker", status, text)
	}

	// TEI's format has no usage, but counts the same.
	limited := keyFor("ann", "--models", "ranker", "--limit", "10 tokens/d")
	status, header, text := askHeader(t, "POST", pc.url+"/rerank", strings.Replace(body, "documents", "texts", 1), limited...)
	tokens := header.Get("X-Compute-Tokens")
	if status != http.StatusOK {
		t.Fatalf("got %d %s, want scores", status, text)
	}
	scored := time.Now()
	eventually(t, "usage has the "+tokens+" tokens", func() bool {
		return slices.Contains(strings.Fields(typed(t, pc.member, "usage")), tokens)
	})
	checkFigure(t, "counting the tokens", time.Since(scored), 15*time.Second)
	if status, text := ask(t, "POST", pc.url+"/v1/rerank", body, limited...); status != http.StatusTooManyRequests {
		t.Errorf("beyond the quota, got %d %.200s, want 429", status, text)
	}
}

func TestAnAddedLlamaServerKeepsRerankingForAModelThatOllamaHasToo(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	pc, file := startWithReranker(t, 0)
	own := pc.blobs(t)
	llama := referenceServer(t, file, "--reranking", "--alias", "ranker")
	typed(t, pc.member, "engine", "add", llama, "--name", "llama")

	// llama-server returns logits, so a score from Ollama would differ.
	queries, documents := tinymodel.RerankerExamples()
	want := scoresFrom(t, llama, "ranker", queries[0], documents)
	for _, model := range []string{"ranker", "ranker:latest", ""} {
		expectScores(t, scoresFrom(t, pc.url, model, queries[0], documents), want)
	}
	if got := pc.blobs(t); !slices.Equal(got, own) {
		t.Errorf("got the blobs %v, want no scoring copy beside %v", got, own)
	}
}

func TestUninstallDeletesTheScoringCopies(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("mini", 1)
	c.installOllama()
	weights, err := os.ReadFile(rerankerFile(t, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa}))
	if err != nil {
		t.Fatal(err)
	}
	c.write("opt/ollama/ranker.gguf", string(weights))
	c.alice("echo FROM /opt/ollama/ranker.gguf >Modelfile && /opt/ollama/bin/ollama create ranker")
	blobs := func() string { return c.root("ls /usr/share/ollama/.ollama/models/blobs") }
	before := blobs()

	c.root("dpkg -i /dist/ollamamax-linux-amd64.deb && ollamamax install --take-port=false")
	request := "curl -s 127.0.0.1:11435/v1/rerank -d '" + rerankBody("ranker", "cat", []string{"dog"}) + "'"
	eventually(t, "the node reranks", func() bool {
		text, _ := c.run("alice", request)
		return strings.Contains(text, "relevance_score")
	})
	if blobs() == before {
		t.Fatal("Ollama has no scoring copy")
	}

	said := c.root("ollamamax uninstall --force")
	if after := blobs(); after != before {
		t.Errorf("Ollama had these blobs:\n%sand now has these:\n%s%s", before, after, said)
	}
}
