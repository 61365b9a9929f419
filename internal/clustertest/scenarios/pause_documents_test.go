package scenarios

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	ollama "github.com/ollama/ollama/api"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

const (
	documentTokens = 300
	documentTime   = documentTokens * jobGap
	withSchema     = `"format":{"$schema":"http://json-schema.org/draft-07/schema#","type":"object","required":["k0"]}`
)

// homeModel thinks for half of each response, unless the request says no.
func homeModel(s *clustertest.Setup) {
	s.Engine.Models = []enginetest.Model{{Name: "m", Thinking: true, Vision: true}}
	s.Engine.Length = documentTokens
	s.Engine.Thoughts = documentTokens / 2
	s.Engine.Prefill = 1000
	s.Engine.ContinuesJSON = true
	s.Engine.MarksImages = true
	s.Engine.ReturnsContext = true
}

// generated is a whole response of /api/generate.
type generated struct {
	Thinking, Text string
	Reason         string
	Context        []int
}

// generateBeside runs a job on /api/generate, and asks a question at each of the intervals. It returns the response, its last record's
// figures, and the time of the slowest question.
func generateBeside(t *testing.T, n *clustertest.Node, fields, agent string, intervals ...time.Duration) (generated, ollama.Metrics, time.Duration) {
	t.Helper()
	body := fmt.Sprintf(`{"model":"m","prompt":%q,%s}`, strings.Repeat("word ", 500), fields)
	job := send(t, n, "job", "/api/generate", body, "X-Priority", "low", "User-Agent", agent)
	var slowest time.Duration
	for _, interval := range intervals {
		time.Sleep(interval)
		slowest = max(slowest, askQuestion(t, n))
	}

	var whole generated
	var last ollama.GenerateResponse
	for line := range strings.Lines(expect(t, 200, job.wait()).Body) {
		if err := json.Unmarshal([]byte(line), &last); err != nil {
			t.Fatalf("got the record %q: %v", line, err)
		}
		whole.Thinking += last.Thinking
		whole.Text += last.Response
		last.Thinking = ""
	}
	if !last.Done {
		t.Fatalf("the response has no last record: %+v", finishedJob(t, n))
	}

	whole.Reason = last.DoneReason
	whole.Context = last.Context
	return whole, last.Metrics, slowest
}

func TestAJobWithASchemaOrThinkingIsContinuedAfterEachPause(t *testing.T) {
	t.Parallel()
	for name, fields := range map[string]string{
		"text":                     `"think":false`,
		"a schema":                 `"think":false,` + withSchema,
		"a schema, in one body":    `"think":false,"stream":false,` + withSchema,
		"thinking":                 `"think":true`,
		"thinking and a schema":    withSchema,
		"a picture, with thinking": `"stream":false,"images":["aGVsbG8="]`,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama, homeModel)[0]
				c.Load("m", n)
				const interval, pauses = 6 * time.Second, 4
				got, figures, slowest := generateBeside(t, n, fields, "ollama-js/0.6.0", interval, interval, interval, interval)
				job := finishedJob(t, n)
				askQuestion(t, n) // it takes the job's prompt out of the cache
				want, undisturbed, _ := generateBeside(t, n, fields, "ollama-js/0.6.0")

				if strings.Contains(fields, "format") { // the fake engine's context has its words, and not the JSON around them
					got.Context = want.Context
				}
				if diff := cmp.Diff(want, got); diff != "" || len(got.Context) == 0 {
					t.Errorf("the paused response differs, or has no context (-want +got):\n%s", diff)
				}
				if slowest > quickResponse || job.Pauses != pauses {
					t.Errorf("%d pauses, and a question took %v; want %d, and at most %v", job.Pauses, slowest, pauses, quickResponse)
				}
				if limit := documentTime + pauses*2*quickResponse; time.Duration(job.Took) > limit {
					t.Errorf("the job took %v, want at most %v", job.Took, limit)
				}

				checkNear(t, "total_duration", figures.TotalDuration, time.Duration(job.Took))
				checkNear(t, "eval_duration", figures.EvalDuration, undisturbed.EvalDuration)
				checkNear(t, "prompt_eval_duration", figures.PromptEvalDuration, undisturbed.PromptEvalDuration)
				if figures.EvalCount != documentTokens {
					t.Errorf("eval_count is %d, want %d", figures.EvalCount, documentTokens)
				}
			})
		})
	}
}

func checkNear(t *testing.T, name string, got, want time.Duration) {
	t.Helper()
	if (got - want).Abs() > want/50 {
		t.Errorf("%s is %v, want %v within 2 %%", name, got, want)
	}
}

func TestAJobWhoseContinuationIsNoJSONStartsOverAndEnds(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel, func(s *clustertest.Setup) { s.Engine.ContinuesJSON = false })[0]
		c.Load("m", n)
		const fields = `"think":false,` + withSchema
		got, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0", slices.Repeat([]time.Duration{20 * time.Second}, 10)...)
		job := finishedJob(t, n)
		want, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0")

		if got.Text != want.Text {
			t.Errorf("got the document %q, want %q", got.Text, want.Text)
		}
		if limit := 4 * documentTime; time.Duration(job.Took) > limit || job.Pauses == 0 || job.FailedNode != "" {
			t.Errorf("the job is listed as %+v, want pauses, no failed node, and at most %v", job, limit)
		}
	})
}

// A llama-server's first chunk has no text, so a short continuation is found to be wrong only at its end.
func TestAWrongContinuationStartsOverEvenIfItReachesTheTokenLimit(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, func(s *clustertest.Setup) {
			s.Engine.Kind = enginetest.KindLlamaServer
			s.Engine.Length = documentTokens
			s.Engine.Prefill = 1000
		})[0]
		const fields = `"options":{"num_predict":250},` + withSchema
		want, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0")
		got, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0", 15*time.Second)

		if got.Text != want.Text {
			t.Errorf("got the document %q, want %q", got.Text, want.Text)
		}
	})
}

func TestAStreamedDocumentIsNotPausedIfItsClientTakesNoKeepAlives(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel)[0]
		c.Load("m", n)
		got, _, _ := generateBeside(t, n, `"think":false,`+withSchema, "curl/8.0", 5*time.Second)
		if pauses := finishedJob(t, n).Pauses; pauses != 0 || !json.Valid([]byte(got.Text)) {
			t.Errorf("got %d pauses and %q, want no pause and valid JSON", pauses, got.Text)
		}
	})
}

func TestAPausedJobHasExactTokenCountsDespiteASlowPrefill(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel, func(s *clustertest.Setup) {
			s.Engine.Prefill = 150
			s.Engine.PerRecord = 3
		})[0]
		c.Load("m", n)
		_, got, _ := generateBeside(t, n, `"think":false`, "ollama-js/0.6.0", 10*time.Second)
		pauses := finishedJob(t, n).Pauses
		_, want, _ := generateBeside(t, n, `"think":false`, "ollama-js/0.6.0")

		if got.PromptEvalCount != want.PromptEvalCount || pauses != 1 {
			t.Errorf("got %d prompt tokens after %d pauses, want %d after one", got.PromptEvalCount, pauses, want.PromptEvalCount)
		}
	})
}
