package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/fault/health"
)

func TestAnyNodeAnswersAnyPrompt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, tokenGap(20*time.Millisecond), func(s *clustertest.Setup) {
			clustertest.Models("all", "at-"+s.Config.Node.Name)(s)
		})
		for _, n := range nodes {
			for _, holder := range nodes {
				servedBy(t, holder.Name, n.Generate("at-"+holder.Name, "hello"))
			}
			if r := n.Generate("nowhere", "hello"); r.Status != 404 || r.Body != `{"error":"model 'nowhere' not found"}` {
				t.Errorf("%s asked for a model that nobody has: %v", n.Name, r)
			}
			tags := n.Ask("GET", "/api/tags", "").Body
			for _, model := range []string{"all:latest", "at-a:latest", "at-b:latest", "at-c:latest"} {
				if times := strings.Count(tags, `"name":"`+model+`"`); times != 1 {
					t.Errorf("%s lists %s %d times: %s", n.Name, model, times, tags)
				}
			}
			if r := n.Ask("GET", "/v1/models", ""); strings.Count(r.Body, `"id"`) != 4 {
				t.Errorf("%s: /v1/models: %v", n.Name, r)
			}
			c.AwaitWithin(news, "ps lists what is loaded anywhere", func() bool {
				return strings.Count(n.Ask("GET", "/api/ps", "").Body, `"name":"at-`) == 3
			})
			expect(t, 200, n.Ask("POST", "/api/show", `{"model":"AT-B"}`))
			expect(t, 200, n.Ask("GET", "/v1/models/at-c", ""))
		}
		c.Load("all", nodes...)
		served := map[string]int{}
		var together []pending
		for i := range 30 {
			body := fmt.Sprintf(`{"model":"all","prompt":"%d"}`, i)
			together = append(together, send(t, nodes[i%3], fmt.Sprint(i), "/api/generate", body))
		}
		for _, p := range together {
			served[expect(t, 200, p.wait()).Node]++
		}
		if len(served) != 3 {
			t.Errorf("all nodes have the model loaded, but it is served by %v", served)
		}
	})
}

func TestReplicasThatDifferInDigestAreShown(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, func(s *clustertest.Setup) {
			s.Engine.Models = []enginetest.Model{{Name: "m", Digest: strings.Repeat(s.Config.Node.Name, 64)}}
		})
		for _, n := range nodes {
			list := decode[api.Models](t, n.Ask("GET", "/api/v1/models", "")).Models
			if len(list) != 1 || !list[0].Conflict || len(list[0].Replicas) != 2 {
				t.Errorf("%s: %+v", n.Name, list)
			}
			// The entry node lists and uses its own model.
			tags := n.Ask("GET", "/api/tags", "").Body
			if !strings.Contains(tags, strings.Repeat(n.Name, 64)) || strings.Count(tags, `"name"`) != 1 {
				t.Errorf("%s lists %s", n.Name, tags)
			}
			for i := range 10 {
				servedBy(t, n.Name, n.Generate("m", fmt.Sprint(i)))
			}
		}
	})
}

func TestAnAliasFallsBackToTheNextModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("big")), func(s *clustertest.Setup) {
			s.Config.Schedule.Aliases = map[string][]string{"gpt-4o": {"huge", "big", "m"}} // nobody has huge
		})
		a, b := nodes[0], nodes[1]
		served := func(asked *clustertest.Node, by string) {
			t.Helper()
			for _, path := range []string{"/api/chat", "/v1/chat/completions", "/v1/messages"} {
				servedBy(t, by, asked.Ask("POST", path, clienttest.NewPrompt("", path, "gpt-4o", "x", 3, false).Body))
			}
			servedBy(t, by, asked.Ask("POST", "/api/generate", `{"model":"gpt-4o:latest","prompt":"x","options":{"num_predict":3}}`))
			servedBy(t, by, asked.Ask("POST", "/api/show", `{"model":"gpt-4o"}`))
		}
		served(a, "b")
		served(b, "b")
		b.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultRefuse})
		served(a, "a")
		b.Kill()
		served(a, "a") // at once, and when it is known to be dead
		c.AwaitWithin(health.DeadAfterBreak, "b is dead", func() bool { return a.Sees("b").Condition == cluster.Dead })
		served(a, "a")
		expect(t, 404, a.Generate("gpt-4", "x"))
	})
}

func TestOnlyNodesWithTheRequiredLabelAnswer(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		labels := []map[string]string{{"zone": "attic"}, {"zone": "cellar", "gpu": "yes"}}
		nodes := c.Start(2, func(s *clustertest.Setup) { s.Config.Node.Labels = labels[s.Index] })
		c.Load("m", nodes...)
		const body = `{"model":"m","prompt":"x","stream":false,"options":{"num_predict":2}}`
		for _, n := range nodes {
			for _, want := range []string{"zone=cellar", "zone=cellar, gpu=yes"} {
				for range 5 {
					servedBy(t, "b", n.Ask("POST", "/api/generate", body, "X-Require-Label", want))
				}
			}
		}
		for path, start := range clienttest.ErrorStart {
			r := nodes[0].Ask("POST", path, anyRoute, "X-Require-Label", "zone=moon")
			if r.Status != 503 || !strings.HasPrefix(r.Body, start) {
				t.Errorf("%s, a label that nobody has: %v", path, r)
			}
		}
		r := nodes[0].Ask("POST", "/api/generate", body, "X-Require-Label", "cellar")
		if r.Status != 400 || !strings.Contains(r.Body, "key=value") {
			t.Errorf("no label: %v", r)
		}
	})
}

func TestShortPromptsGoWhereTheModelIsLoaded(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, func(s *clustertest.Setup) { s.Engine.Slots, s.Engine.LoadTime = 4, time.Second })
		a, b := nodes[0], nodes[1]
		c.Load("m", b)
		for i := range 30 {
			servedBy(t, "b", nodes[i%2].Generate("m", fmt.Sprint(i)))
		}
		if loads := a.Engine.Stats().Loads; loads != 0 {
			t.Errorf("the other node has loaded it %d times", loads)
		}

		explained := func(options string) cluster.Explanation {
			return explain(t, a, "/api/generate", `{"model":"m","prompt":"x","options":{`+options+`}}`)
		}
		e := explained(`"num_predict":8`)
		cold, warm := candidate(t, e, "a"), candidate(t, e, "b")
		if e.Model != "m" || e.Policy != "soonest" || e.Chosen != "b" || len(e.Candidates) != 2 || e.Waiting != 0 {
			t.Errorf("explained as %+v", e)
		}
		if cold.Loaded || duration(t, cold.Load) <= 0 || duration(t, cold.Score) <= duration(t, warm.Score) {
			t.Errorf("cold %+v, warm %+v", cold, warm)
		}
		var sum time.Duration
		for _, term := range []string{warm.Wait, warm.Load, warm.Evicts, warm.Prefill, warm.Write, warm.Network} {
			sum += duration(t, term)
		}
		if sum <= 0 || (sum-duration(t, warm.Score)).Abs() > 10*time.Microsecond { // they are rounded
			t.Errorf("the terms make %v: %+v", sum, warm)
		}
		if !warm.Loaded || warm.Load != "0s" || !warm.Fits || warm.Why != "" {
			t.Errorf("warm %+v", warm)
		}
		if warm.PromptTokens < 1 || warm.Learned.Output == 0 || warm.Slots < 1 {
			t.Errorf("warm %+v", warm)
		}

		// Another context length means that the model must be loaded again, also where it is loaded now.
		if other := candidate(t, explained(`"num_ctx":8192`), "b"); duration(t, other.Load) <= 0 {
			t.Errorf("another num_ctx counts as no load: %+v", other)
		}
		if same := candidate(t, explained(`"num_ctx":4096`), "b"); same.Load != "0s" {
			t.Errorf("the num_ctx that is loaded counts as a load: %+v", same)
		}
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","stream":false,"options":{"num_ctx":8192,"num_predict":2}}`))
		if loads := total(a, b).Loads; loads != 2 {
			t.Errorf("another num_ctx made %d loads", loads-1)
		}
		r := a.Ask("POST", "/api/v1/schedule/explain?path=/api/tags", `{"model":"m"}`)
		if r.Status != 400 || !strings.Contains(r.Body, "takes a prompt") {
			t.Errorf("explain a route without a prompt: %v", r)
		}
	})
}

func TestRequestsKeepWaitingForAModelThatIsBeingLoaded(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const load = 3 * time.Second
		nodes := c.Start(3, tokenGap(5*time.Millisecond), func(s *clustertest.Setup) { s.Engine.Slots, s.Engine.LoadTime = 4, load })
		var all []pending
		for i := range 20 {
			all = append(all, order(t, nodes[i%2], fmt.Sprint("cold-", i), 8))
		}
		for _, p := range all {
			if r := expect(t, 200, p.wait()); r.Took < load-atOnce || r.Took > load+time.Second {
				t.Errorf("%s took %v at %s", p.id, r.Took, r.Node)
			}
		}
		for _, n := range nodes {
			if loads := n.Engine.Stats().Loads; loads > 1 {
				t.Errorf("%s has loaded it %d times", n.Name, loads)
			}
		}
	})
}
