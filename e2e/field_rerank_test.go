package e2e

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The Python scripts have the same query and documents, from field/reranking.py. The best document is not the first.
const (
	kettleQuery = "How often should I descale a kettle?"
	kettleBest  = "With hard water, descale the kettle every four weeks."
)

var kettleDocuments = []string{
	"A kettle that you never descale takes longer to boil.",
	"Invoices are paid on the last Friday of each month.",
	kettleBest,
	"Descale a coffee machine as often as its manual says.",
}

func TestFieldRerankingClientsGetTheScoresOfADirectRequest(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	pc := startRerankingPC(t, newest(t))
	create(t, pc.url, "rerank", filepath.Join(trainedDir(t), "rerank.gguf"))
	node := fieldServer{url: pc.url, key: "any-text"}

	var want []any // pairs of a document and its score, best first
	scores := scoresFrom(t, pc.url, "rerank", kettleQuery, kettleDocuments)
	for _, score := range slices.Backward(slices.Sorted(slices.Values(scores))) {
		want = append(want, []any{kettleDocuments[slices.Index(scores, score)], score})
	}
	if best := kettleDocuments[slices.Index(scores, slices.Max(scores))]; best != kettleBest {
		t.Fatalf("got %v from a direct request, want %q first", want, kettleBest)
	}

	expectRankings := func(t *testing.T, rankings outcomes) {
		t.Helper()
		for check, got := range rankings {
			t.Logf("%s: %v", check, got)
			if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0.001, 0)); diff != "" {
				t.Errorf("%s (-direct request +client):\n%s", check, diff)
			}
		}
	}
	t.Run("cohere and litellm", func(t *testing.T) {
		expectRankings(t, runChecks(t, "frameworks", "with_rerank_sdks.py", node))
	})
	t.Run("ai-sdk", func(t *testing.T) {
		expectRankings(t, outcomes{"rerank": rerankWithAISDK(t, node)})
	})
	t.Run("langchain4j", func(t *testing.T) {
		expectRankings(t, outcomes{"ReRankingContentAggregator": rerankWithLangChain4j(t, node)})
	})
	t.Run("open-webui", func(t *testing.T) {
		create(t, pc.url, "embed", filepath.Join(trainedDir(t), "embed.gguf"))
		expectRankings(t, runChecks(t, "webui", "with_rerank_webui.py", startOpenWebUI(t, node)))
	})
}

// kettleVariables tell a client that is not written in Python what to rerank, and where.
func kettleVariables(at fieldServer) []string {
	return []string{"URL=" + at.url, "KEY=" + at.key, "MODEL=rerank", "QUERY=" + kettleQuery, "DOCUMENTS=" + strings.Join(kettleDocuments, "\n")}
}

// rankingIn reads a client's output, which is a JSON list of pairs of a document and its score.
func rankingIn(t *testing.T, output string) (ranking any) {
	t.Helper()
	if err := json.Unmarshal([]byte(output), &ranking); err != nil {
		t.Fatalf("got %q, want a ranking: %v", output, err)
	}
	return ranking
}

func rerankWithAISDK(t *testing.T, at fieldServer) any {
	t.Helper()
	return rankingIn(t, runScript(t, "ai-sdk-rerank.mjs", filepath.Join(fieldDir(t), "agents"), kettleVariables(at)...))
}

func rerankWithLangChain4j(t *testing.T, at fieldServer) any {
	t.Helper()
	jars := filepath.Join(fieldDir(t), "langchain4j")
	_, noJars := os.Stat(jars)
	java, noJava := exec.LookPath("java")
	if noJars != nil || noJava != nil {
		t.Skip("needs LangChain4j: install a JDK of version 17 or later and Maven (Debian: default-jdk-headless and maven), and run `make field`")
	}
	source, err := filepath.Abs("field/langchain4j/Rerank.java")
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	command := slices.Concat(emptyEnvironment(t, t.TempDir()), kettleVariables(at), []string{java, "--class-path", filepath.Join(jars, "*"), source})
	program := exec.CommandContext(ctx, "env", command...)
	var problems strings.Builder
	program.Stderr = &problems
	output, err := program.Output()
	if err != nil {
		t.Fatalf("Rerank.java: %v\n%s", err, &problems)
	}
	return rankingIn(t, string(output))
}
