package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// crashInText stops a node's engine in the text of its response. The node that is left samples another text, so it cannot regenerate
// the response. crashInText returns the last record.
func crashInText(t *testing.T, c *clustertest.Cluster, n *clustertest.Node, job pending, model clustertest.Option) gjson.Result {
	t.Helper()
	began := time.Now()
	c.Add(plainOllama, homeModel, model, func(s *clustertest.Setup) { s.Engine.Seed = 7 })
	time.Sleep(documentTime*3/4 - time.Since(began))
	n.StopEngine()

	records := strings.Split(strings.TrimSpace(expect(t, 200, job.wait()).Body), "\n")
	last := gjson.Parse(records[len(records)-1])
	if resumes := finishedJob(t, n).Resumes; !last.Get("done").Bool() || resumes != 1 {
		t.Fatalf("got %d failovers and the last record %s, want one failover and a normal end", resumes, last.Raw)
	}
	return last
}

func withParser(name string) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.Models[0].Parser = name }
}

func TestAJobWhoseThinkingHasRestartedStillFailsOverInItsText(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		withTools := func(s *clustertest.Setup) { s.Engine.Models[0].Tools = true }
		n := c.Start(1, plainOllama, homeModel, withTools)[0]
		c.Load("m", n)
		const tools = `"tools":[{"type":"function","function":{"name":"f"}}]`
		job := sendJob(t, n, "/api/chat", `{"model":"m","messages":[{"role":"user","content":"x"}],`+tools+`}`)
		time.Sleep(3 * time.Second)
		askQuestion(t, n)

		crashInText(t, c, n, job, withTools)
		if pauses := finishedJob(t, n).Pauses; pauses != 1 {
			t.Errorf("got %d pauses, want 1", pauses)
		}
	})
}

func TestAJobFailsOverEvenIfThatLosesItsContext(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel, withParser("harmony"))[0]
		c.Load("m", n)
		job := sendJob(t, n, "/api/generate", `{"model":"m","prompt":"x"}`)
		crashInText(t, c, n, job, withParser("harmony"))
	})
}

func TestAPauseKeepsTheContextWhateverTheModelsParser(t *testing.T) {
	t.Parallel()
	for _, fields := range []string{`"think":false`, `"think":false,"stream":false`} {
		t.Run(fields, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama, homeModel, withParser("harmony"))[0]
				c.Load("m", n)
				if got, _, _ := generateBeside(t, n, fields, "ollama-js/0.6.0", 5*time.Second); len(got.Context) == 0 {
					t.Error("got no context, want one")
				}
			})
		})
	}
}

func TestARequestWithAContextGetsOneAfterAFailover(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, homeModel)[0]
		c.Load("m", n)
		job := send(t, n, "job", "/api/generate", `{"model":"m","prompt":"tell me more about it","context":[1,2,3]}`)

		last := crashInText(t, c, n, job, withParser(""))
		if got := len(last.Get("context").Array()); got < documentTokens {
			t.Errorf("got a context of %d tokens, want at least %d", got, documentTokens)
		}
	})
}
