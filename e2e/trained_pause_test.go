package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	// backgroundTask makes the model count, so that each token is obvious. An engine rounds differently after a pause,
	// which could change a close choice.
	backgroundTask = "List all numbers from 101 to 999, separated by commas."
	// backgroundTokens keeps the job far enough from its end that it is worth a pause.
	backgroundTokens = 300
	questionsPerJob  = 2
	// piecesPerQuestion is how much text the job generates before each question. By then, the model has begun to count.
	piecesPerQuestion = 30
)

// TestFieldTrainedJobIsPausedForQuestions runs a background job and questions on a real Ollama with one slot.
func TestFieldTrainedJobIsPausedForQuestions(t *testing.T) {
	testenv.Tier(t, "e2e")
	file := filepath.Join(trainedDir(t), "chat.gguf")
	env := []string{"OLLAMA_NUM_PARALLEL=1", "OLLAMA_CONTEXT_LENGTH=512", "OLLAMA_KEEP_ALIVE=1h", "LLAMA_ARG_THREADS=1"}
	engine := startOllamaOf(t, newest(t), env)
	create(t, engine, "chat", file)
	want := undisturbed(t, engine, []prompt{backgroundJob("direct", true)})[0]
	if want.Reason != "length" {
		t.Fatalf("the model ends the job before its limit, with %q: %q", want.Reason, want.Text)
	}

	args := []string{"--engine-url", engine, "--config", configured(t, unfrozen)}
	node := &member{name: "home", dataDir: filepath.Join(t.TempDir(), "home"), args: args}
	c := form(t, node)
	eventually(t, "the node sees the loaded model", func() bool { return c.usable(t, node, "chat") })

	for i, id := range []string{"streamed", "whole"} {
		t.Run(id, func(t *testing.T) {
			lowPriority := &http.Client{Transport: withLowPriority{loadClient.Transport}}
			wait := clienttest.AskAll(t.Context(), lowPriority, node.url, []prompt{backgroundJob(id, id == "streamed")})
			var lastResponse time.Time
			for range questionsPerJob {
				lastResponse = interruptJob(t, node, id)
			}
			got := wait()[0]
			if why := got.Incomplete(); why != "" {
				t.Fatal(why)
			}
			if got.Text != want.Text || got.Reason != want.Reason || got.Tokens != want.Tokens {
				t.Errorf("the job has %q (%s, %d tokens), want %q (%s, %d)", got.Text, got.Reason, got.Tokens, want.Text, want.Reason, want.Tokens)
			}
			if !lastResponse.Before(endOf(got)) {
				t.Error("the job ended before the last question")
			}
			expectPausedJobs(t, node, i+1)
		})
	}
}

func backgroundJob(id string, streams bool) prompt {
	return clienttest.NewPrompt(id, "/api/chat", "chat", backgroundTask, backgroundTokens, streams)
}

type withLowPriority struct{ http.RoundTripper }

func (w withLowPriority) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("X-Priority", "low")
	return w.RoundTripper.RoundTrip(r)
}

// interruptJob lets a job generate some more text, and then asks a question. It returns when the question's response ended.
func interruptJob(t *testing.T, node *member, id string) time.Time {
	t.Helper()
	due := underWay(t, node)[id].Pieces + piecesPerQuestion
	eventually(t, "the job generates", func() bool { return underWay(t, node)[id].Pieces >= due })
	asked := time.Now()
	response := undisturbed(t, node.url, []prompt{chatPrompt("question", "/api/chat", "What is the capital of France?", 8)})[0]
	t.Logf("the question's first token came after %v: %q", response.Lines[0].At.Sub(asked), response.Text)
	if _, runs := underWay(t, node)[id]; !runs {
		t.Fatal("the question waited for the end of the job")
	}
	return endOf(response)
}

func endOf(r reply) time.Time { return r.Lines[len(r.Lines)-1].At }

// expectPausedJobs checks that `requests --recent` shows so many jobs, each with a pause for every question.
func expectPausedJobs(t *testing.T, node *member, jobs int) {
	t.Helper()
	text, code := run(t, "requests", "--recent", "--api", node.url)
	want := fmt.Sprintf("paused for requests of higher priority (%d×)", questionsPerJob)
	if code != 0 || strings.Count(text, want) != jobs {
		t.Errorf("requests --recent ends with %d, and should have %d rows with %q:\n%s", code, jobs, want, text)
	}
}
