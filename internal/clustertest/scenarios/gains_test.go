package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// getAsOwner decodes what the management API tells the owner of a node, once the last request has been recorded.
func getAsOwner[T any](t *testing.T, n *clustertest.Node, path string) (value T) {
	t.Helper()
	time.Sleep(time.Second)
	if err := n.API().Call(t.Context(), "GET", path, nil, &value); err != nil {
		t.Fatal(err)
	}
	return value
}

func expectLastGains(t *testing.T, n *clustertest.Node, what string, want api.Gains) {
	t.Helper()
	if got := getAsOwner[api.History](t, n, "/api/v1/history").Entries[0]; got.Gains != want {
		t.Errorf("%s on %s: got %+v, want the gains %+v", what, n.Name, got, want)
	}
}

func TestALongPromptIsAGainOnlyIfItWasRefusedAndThenReadWhole(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := startCrowded(t, c)
		for _, tc := range []struct {
			what   string
			tokens int
			want   int64
		}{
			{"a prompt that fits", 5000, 0},
			{"a rescued prompt", 20_000, 1},
			{"the next one", 20_000, 0},
			{"a prompt that fits nowhere", 140_000, 0},
		} {
			route.ask(a, tc.tokens)
			expectLastGains(t, a, tc.what, api.Gains{LongPrompts: tc.want})
		}
	})
}

func TestAResumedResponseIsAGain(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, plainOllama)
		c.Load("m", nodes[0])
		time.AfterFunc(3*jobGap, nodes[0].StopEngine)
		expect(t, 200, nodes[0].Generate("m", "hello"))
		expectLastGains(t, nodes[0], "a resumed response", api.Gains{Failovers: 1, OtherNodes: 1})
	})
}

func TestTheFailoverOfAnEntryNodeIsOneGain(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		defer l.connect()()
		l.streamed("/api/chat", laptopChat)
		if got := getAsOwner[api.History](t, c.Node("b"), "/api/v1/history?gain=failovers"); got.Total != 0 {
			t.Errorf("got %+v, want no failover yet", got)
		}

		l.survives(laptopChat, c.Node("a").Kill)
		got := getAsOwner[api.History](t, c.Node("b"), "/api/v1/history?gain=any")
		if got.Total != 1 || got.Entries[0].Gains.Failovers != 1 || len(got.Gaps) != 1 {
			t.Errorf("got %+v, want one response that has failed over, and a gap for a", got)
		}

		// Counting the prompt generates a token, so it is recorded. Rendering the template is not.
		if all := getAsOwner[api.History](t, c.Node("b"), "/api/v1/history"); all.Total != 2 {
			t.Errorf("got %+v, want the response and the count of its prompt", all)
		}
	})
}

func TestAClientCannotKeepAResponseOutOfTheHistory(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		const oneToken = `{"model":"m","prompt":"hello","options":{"num_predict":1}}`
		for _, id := range []string{"ticket#2-prepare", "ticket#42"} {
			expect(t, 200, a.Ask("POST", "/api/generate", oneToken, "X-Request-Id", id))
		}
		expectLastGains(t, a, "a numbered ID", api.Gains{})
		if got := getAsOwner[api.History](t, a, "/api/v1/history").Total; got != 2 {
			t.Errorf("got %d entries, want 2", got)
		}
	})
}

func TestAPausedJobHasSurvivedNoFailure(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, plainOllama)[0]
		time.AfterFunc(10*time.Second, func() { a.Generate("m", "a question") })
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a job","options":{"num_predict":600}}`, "X-Priority", "low"))

		job := getAsOwner[api.History](t, a, "/api/v1/history").Entries[1]
		if job.Pauses != 1 || job.Gains != (api.Gains{}) {
			t.Errorf("got %+v, want one pause and no gain", job)
		}
	})
}
