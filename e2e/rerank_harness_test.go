package e2e

import (
	"encoding/json"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// rerankerFile writes a reranker with random weights.
func rerankerFile(t *testing.T, spec tinymodel.RerankerSpec) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "reranker.gguf")
	if err := tinymodel.WriteReranker(file, spec); err != nil {
		t.Fatal(err)
	}
	return file
}

// rerankBody returns a request. more has further fields, as names and values.
func rerankBody(model, query string, documents []string, more ...any) string {
	fields := map[string]any{"model": model, "query": query, "documents": documents}
	for pair := range slices.Chunk(more, 2) {
		fields[pair[0].(string)] = pair[1]
	}
	body, _ := json.Marshal(fields)
	return string(body)
}

// scoresFrom returns the scores in the order of the documents.
func scoresFrom(t *testing.T, url, model, query string, documents []string) []float64 {
	t.Helper()
	status, text := ask(t, "POST", url+"/v1/rerank", rerankBody(model, query, documents))
	results := gjson.Get(text, "results").Array()
	if status != http.StatusOK || len(results) != len(documents) {
		t.Fatalf("got %d %.300s, want %d scores", status, text, len(documents))
	}

	scores := make([]float64, len(documents))
	for _, r := range results {
		scores[r.Get("index").Int()] = r.Get("relevance_score").Num
	}
	return scores
}

// expectScores returns the largest difference.
func expectScores(t *testing.T, got, want []float64) (largest float64) {
	t.Helper()
	for i := range want {
		largest = max(largest, math.Abs(got[i]-want[i]))
	}
	if largest > 0.01 {
		t.Errorf("got the scores %.4f, want %.4f", got, want)
	}
	return largest
}

// referenceServer runs llama.cpp's own server for a file.
func referenceServer(t *testing.T, file string, flags ...string) (url string) {
	t.Helper()
	addr := freeAddr(t)
	flags = append(flags, "-m", file, "--host", "127.0.0.1", "--port", addr[len("127.0.0.1:"):], "-ub", "2048", "-np", "1")
	start(t, nil, filepath.Join(engineDir(t), "lib", "ollama", "llama-server"), flags...)
	eventually(t, "llama-server responds", func() bool { return responds("http://" + addr + "/health") })
	return "http://" + addr
}

// rerankingPC is a node beside an Ollama that the test can restart.
type rerankingPC struct {
	*member
	ollama       *program
	home, listen string
}

func startRerankingPC(t *testing.T, ollama string) *rerankingPC {
	t.Helper()
	pc := &rerankingPC{home: t.TempDir(), listen: freeAddr(t)}
	pc.startOllama(t, ollama)
	pc.member = &member{name: "pc", dataDir: filepath.Join(t.TempDir(), "pc"), engine: "http://" + pc.listen}
	pc.args = []string{"--engine-url", pc.engine}
	form(t, pc.member)
	return pc
}

func (pc *rerankingPC) startOllama(t *testing.T, ollama string) {
	t.Helper()
	env := []string{"HOME=" + pc.home, "OLLAMA_MODELS=" + filepath.Join(pc.home, "models"), "OLLAMA_HOST=" + pc.listen, "OLLAMA_NO_CLOUD=1"}
	pc.ollama = start(t, env, ollama, "serve")
	eventually(t, "Ollama responds", func() bool { return responds("http://" + pc.listen + "/api/version") })
}

// blobs returns the files in Ollama's folder of blobs.
func (pc *rerankingPC) blobs(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(pc.home, "models", "blobs", "*"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// pruneOnRestart restarts Ollama as on the next day.
func (pc *rerankingPC) pruneOnRestart(t *testing.T) {
	t.Helper()
	pc.ollama.stop(t)
	yesterday := time.Now().Add(-24 * time.Hour)
	for _, file := range pc.blobs(t) {
		if err := os.Chtimes(file, yesterday, yesterday); err != nil {
			t.Fatal(err)
		}
	}
	pc.startOllama(t, newest(t))
}

// namesIn returns the names in /api/tags or /api/ps.
func namesIn(t *testing.T, url string) string {
	t.Helper()
	_, text := ask(t, "GET", url, "")
	return gjson.Get(text, "models.#.name").Raw
}
