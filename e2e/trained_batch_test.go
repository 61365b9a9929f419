package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestFieldTrainedBatchHasTheVectorsOfOneEngine compares a cluster's responses with those of one of its Ollamas, number by number.
func TestFieldTrainedBatchHasTheVectorsOfOneEngine(t *testing.T) {
	testenv.Tier(t, "e2e")
	file := filepath.Join(trainedDir(t), "embed.gguf")
	var c testCluster
	var engines []string
	for _, name := range []string{"one", "two", "three"} {
		engine := startOllamaOf(t, newest(t), []string{"OLLAMA_KEEP_ALIVE=1h", "LLAMA_ARG_THREADS=1"})
		engines = append(engines, engine)
		c = append(c, &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine-url", engine}})
	}
	form(t, c...)
	create(t, c[0].url, "embed", file)
	if text, code := run(t, "pull", "embed", "--replicas", "all", "--api", c[0].url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	for _, engine := range engines {
		ask(t, "POST", engine+"/api/embed", `{"model":"embed","input":"load"}`)
	}
	eventually(t, "the first node can use all machines", func() bool { return c.usable(t, c[0], "embed") })

	texts := make([]string, 70)
	for i := range texts {
		texts[i] = fmt.Sprint(i, ". ", questions[i%len(questions)].text)
	}
	texts[50] = strings.Repeat("This text is longer than the context. ", 100)
	input, _ := json.Marshal(texts)
	body := func(more string) string { return `{"model":"embed","input":` + string(input) + more + `}` }
	served := func() (n []float64) {
		for _, m := range c[1:] {
			_, text := ask(t, "GET", m.url+"/metrics", "")
			_, rest, _ := strings.Cut(text, "\nollamamax_peer_requests_total ")
			n = append(n, gjson.Parse(rest).Num)
		}
		return n
	}
	compare := func(path, body string, status int, meanwhile func()) {
		t.Helper()
		began := time.Now()
		wantStatus, want := ask(t, "POST", engines[0]+path, body)
		alone := time.Since(began)
		done := make(chan struct{})
		go func() { defer close(done); meanwhile() }()
		gotStatus, got := ask(t, "POST", c[0].url+path, body)
		t.Logf("%s: %v alone, %v in the cluster", path, alone, time.Since(began)-alone)
		<-done
		const compared = "[model,embeddings,prompt_eval_count,object,data,usage,error]"
		if wantStatus != status || gotStatus != status || gjson.Get(got, compared).Raw != gjson.Get(want, compared).Raw {
			t.Errorf("%s: got %d %.300s\nwant %d %.300s", path, gotStatus, got, wantStatus, want)
		}
	}
	for _, tc := range []struct{ path, more string }{
		{"/api/embed", ""},
		{"/v1/embeddings", ""},
		{"/v1/embeddings", `,"encoding_format":"base64","dimensions":64`},
	} {
		before := served()
		compare(tc.path, body(tc.more), http.StatusOK, func() {})
		if after := served(); after[0] <= before[0] || after[1] <= before[1] {
			t.Errorf("%s%s: the other machines had served %v requests, and now %v", tc.path, tc.more, before, after)
		}
	}
	compare("/api/embed", body(`,"truncate":false`), http.StatusBadRequest, func() {})
	compare("/v1/embeddings", `{"model":"embed","input":[`+strings.Repeat("[1,2],", 100)+`[3]]}`, http.StatusBadRequest, func() {})

	before := served()
	compare("/api/embed", body(""), http.StatusOK, func() {
		for until := time.Now().Add(patience); time.Now().Before(until) && slices.Equal(served()[1:], before[1:]); {
			time.Sleep(time.Millisecond)
		}
		c[2].kill() // during the batch
	})
}
