package scenarios

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAPausedDocumentEndsWhereItsJSONCloses(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		afterword int
		fields    string
	}{
		"two more tokens":       {afterword: 2},
		"a long afterword":      {afterword: 1000},
		"in one body":           {afterword: 1000, fields: `,"stream":false`},
		"up to the token limit": {afterword: 1000, fields: `,"options":{"num_predict":330}`},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama, homeModel, func(s *clustertest.Setup) { s.Engine.Afterword = tc.afterword })[0]
				c.Load("m", n)
				const fields = `"think":false,` + withSchema
				got, figures, _ := generateBeside(t, n, fields+tc.fields, "ollama-js/0.6.0", 20*time.Second)
				job := finishedJob(t, n)
				want, undisturbed, _ := generateBeside(t, n, fields, "ollama-js/0.6.0")

				if got.Text != want.Text || got.Reason != "stop" {
					t.Errorf("got %q with the reason %q, want %q with stop", got.Text, got.Reason, want.Text)
				}
				if limit := documentTime + 2*quickResponse; time.Duration(job.Took) > limit || job.Pauses != 1 || job.Error != "" {
					t.Errorf("the job is listed as %+v, want one pause, no error, and at most %v", job, limit)
				}

				if more := len(got.Context) - len(want.Context); more < 0 || more > 1 {
					t.Errorf("got a context of %d tokens, want %d or one more", len(got.Context), len(want.Context))
				}
				if figures.EvalCount != undisturbed.EvalCount || figures.PromptEvalCount != undisturbed.PromptEvalCount {
					t.Errorf("got the figures %+v, want the counts of %+v", figures, undisturbed)
				}
				checkNear(t, "eval_duration", figures.EvalDuration, undisturbed.EvalDuration)
			})
		})
	}
}

func TestAPausedDocumentThatClosesWithItsLastTokenEndsAsAnUndisturbedOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel)[0]
		c.Load("m", n)
		const fields = `"think":false,"options":{"num_predict":280},` + withSchema
		got, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0", 10*time.Second)
		pauses := finishedJob(t, n).Pauses
		want, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0")

		if got.Text != want.Text || got.Reason != want.Reason || pauses != 1 {
			t.Errorf("got %q with the reason %q after %d pauses, want %q with %q after one", got.Text, got.Reason, pauses, want.Text, want.Reason)
		}
	})
}

func TestABufferedJobGetsKeepAlivesWhileItIsPaused(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel)[0]
		c.Load("m", n)
		body := strings.NewReader(`{"model":"m","prompt":"x","think":false,` + withSchema + `}`)
		req, err := http.NewRequestWithContext(t.Context(), "POST", n.URL()+"/api/generate", body)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"X-Priority": {"low"}, "X-Request-Id": {"job"}, "User-Agent": {"ollama-js/0.6.0"}}
		resp, err := n.HTTP().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		question := order(t, n, "question", 100)
		var longest time.Duration
		for buf := make([]byte, 4096); err == nil; {
			began := time.Now()
			_, err = resp.Body.Read(buf)
			longest = max(longest, time.Since(began))
		}
		expect(t, 200, question.wait())

		const limit = time.Second + jobGap
		if pauses := finishedJob(t, n).Pauses; longest > limit || pauses != 1 {
			t.Errorf("got %d pauses and a silence of %v, want one pause and at most %v", pauses, longest, limit)
		}
	})
}

func TestAnOldOllamaPutsNoDocumentIntoThePausedThinking(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel, func(s *clustertest.Setup) { s.Engine.Version = enginetest.OutdatedVersion })[0]
		c.Load("m", n)
		got, _, _ := generateBeside(t, n, withSchema, "curl/8.0", 5*time.Second)

		if strings.Contains(got.Thinking, `{"k0"`) || !json.Valid([]byte(got.Text)) {
			t.Errorf("got the thinking %q and the text %q, want a document only in the text", got.Thinking, got.Text)
		}
		if pauses := finishedJob(t, n).Pauses; pauses != 1 {
			t.Errorf("got %d pauses, want 1", pauses)
		}
	})
}
