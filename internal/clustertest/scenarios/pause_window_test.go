package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// A question evicts the job's model, and a game has taken the VRAM that its window had.
func TestAPausedJobEndsWithTheWindowThatItCanGet(t *testing.T) {
	t.Parallel()
	for _, fields := range []string{`"stream":false`, `"stream":true`, `"stream":false,"format":"json"`, `"stream":true,"format":"json"`} {
		t.Run(fields, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) { pauseJobDuringGame(t, c, fields) })
		})
	}
}

func pauseJobDuringGame(t *testing.T, c *clustertest.Cluster, fields string) {
	const promptTokens = 17_000
	n := c.Start(1, onGPU(12), plainOllama, func(s *clustertest.Setup) {
		s.Engine.GPU.RAM = 28 << 30
		s.Engine.MaxLoadedModels = 1
		s.Engine.ContinuesJSON = true
	})[0]
	expectReadWhole(t, n, promptTokens)

	time.AfterFunc(40*time.Second, func() {
		n.Engine.TakeVRAM(5 << 30)
		time.Sleep(10 * time.Second)
		expect(t, 200, n.Ask("POST", "/api/generate", `{"model":"other","prompt":"hello","options":{"num_predict":10}}`))
	})
	messages := gjson.Get(longChat(promptTokens, ""), "messages").Raw
	body := fmt.Sprintf(`{"model":"m",%s,"options":{"num_predict":%d},"messages":%s}`, fields, jobTokens, messages)
	response := expect(t, 200, n.Ask("POST", "/api/chat", body, "X-Priority", "low", "X-Request-Id", "job", "User-Agent", "ollama-python/0.6"))

	var text strings.Builder
	var last gjson.Result
	for record := range strings.Lines(strings.TrimSpace(response.Body)) {
		last = gjson.Parse(record)
		text.WriteString(last.Get("message.content").Str)
	}
	if last.Get("eval_count").Int() != jobTokens {
		t.Fatalf("the job ends with %.300s, want %d tokens", last.Raw, jobTokens)
	}
	if strings.Contains(fields, "json") && !gjson.Valid(text.String()) {
		t.Errorf("the job got %q, want valid JSON", text.String())
	}

	job := finishedJob(t, n)
	read := last.Get("prompt_eval_count").Int()
	if job.Pauses != 1 || read >= promptTokens || job.Truncated == 0 {
		t.Errorf("%d tokens were read, and the job is %+v; want one pause, and a truncation", read, job)
	}
	if truncationOf(response) == "" {
		t.Error("got no X-Ollamamax-Cut, want one")
	}
}

// With Ollama alone, the question's model would be loaded and pinned only after the job.
func TestAPausedJobGetsItsWindowBackFromAPinnedModel(t *testing.T) {
	t.Parallel()
	const promptTokens = 17_000
	for _, size := range []int64{3, 4, 5, 6} {
		t.Run(fmt.Sprint(size, " GiB"), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12), plainOllama, func(s *clustertest.Setup) { s.Engine.Models[1].Size = size << 30 })[0]
				expectReadWhole(t, n, promptTokens)

				time.AfterFunc(30*time.Second, func() {
					expect(t, 200, n.Ask("POST", "/api/generate", `{"model":"other","prompt":"hi","keep_alive":-1,"options":{"num_predict":10}}`))
				})
				messages := gjson.Get(longChat(promptTokens, ""), "messages").Raw
				body := fmt.Sprintf(`{"model":"m","stream":false,"options":{"num_predict":%d},"messages":%s}`, jobTokens, messages)
				response := expect(t, 200, n.Ask("POST", "/api/chat", body, "X-Priority", "low", "X-Request-Id", "job"))

				const longest = jobTokens*jobGap + 10*time.Second
				read := gjson.Get(response.Body, "prompt_eval_count").Int()
				if pauses := finishedJob(t, n).Pauses; pauses != 1 || read < promptTokens || response.Took > longest {
					t.Errorf("%d tokens were read in %v, with %d pauses; want all within %v, with one", read, response.Took, pauses, longest)
				}

				time.Sleep(time.Hour)
				if loaded := askDirectly(t, n, "/api/ps", ""); !strings.Contains(loaded, `"other:latest"`) {
					t.Errorf("an hour after the job, Ollama has %s, want the pinned model", loaded)
				}
			})
		})
	}
}
