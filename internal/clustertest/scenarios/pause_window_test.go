package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// A question evicts the job's model, and a game has taken the VRAM that its grown window had.
func TestAPausedJobEndsWithTheWindowThatItCanGet(t *testing.T) {
	t.Parallel()
	for _, fields := range []string{`"stream":false`, `"stream":true`, `"stream":false,"format":"json"`, `"stream":true,"format":"json"`} {
		for _, ram := range []int64{0, 28} {
			t.Run(fmt.Sprint(fields, " with ", ram, " GiB of RAM"), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) { pauseJobDuringGame(t, c, fields, ram) })
			})
		}
	}
}

func pauseJobDuringGame(t *testing.T, c *clustertest.Cluster, fields string, ram int64) {
	const promptTokens = 17_000
	n := c.Start(1, onGPU(12), plainOllama, func(s *clustertest.Setup) {
		s.Engine.GPU.RAM = ram << 30
		s.Engine.Memory = 1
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
	mustTruncate := ram == 0
	if job.Pauses != 1 || (read < promptTokens) != mustTruncate || (job.Truncated > 0) != mustTruncate {
		t.Errorf("%d tokens were read, and the job is %+v; want one pause, and truncated: %t", read, job, mustTruncate)
	}
}
