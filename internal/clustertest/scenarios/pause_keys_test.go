package scenarios

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

// keyHeader creates an API key, and returns the header that sends it.
func keyHeader(t *testing.T, n *clustertest.Node, rights string) []string {
	t.Helper()
	created := expect(t, 201, n.Ask("POST", "/api/v1/keys", rights))
	time.Sleep(news)
	return []string{"Authorization", "Bearer " + gjson.Get(created.Body, "key").Str}
}

// usedBy returns a user's requests, prompt tokens and output tokens.
func usedBy(t *testing.T, n *clustertest.Node, user string) (sum [3]int64) {
	t.Helper()
	time.Sleep(news)
	for _, u := range decode[api.UsageList](t, n.Ask("GET", "/api/v1/usage", "")).Usage {
		if u.User == user {
			sum = [3]int64{sum[0] + u.Requests, sum[1] + u.PromptTokens, sum[2] + u.OutputTokens}
		}
	}
	return sum
}

// summary is a request of 200 tokens for any generating route.
func summary(model string, streams bool) string {
	const text = "summarize these five long words"
	return fmt.Sprintf(`{"model":%q,"stream":%v,"prompt":%[3]q,"input":%[3]q,"messages":[{"role":"user","content":%[3]q}],`+
		`"stream_options":{"include_usage":true},"max_tokens":200,"max_output_tokens":200,"options":{"num_predict":200}}`, model, streams, text)
}

func TestAPausedJobCountsOnceAndKeepsItsAlias(t *testing.T) {
	t.Parallel()
	for _, path := range clienttest.Routes {
		for _, streams := range []bool{true, false} {
			t.Run(fmt.Sprint(path, " streams ", streams), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					aliases := withAliases(map[string][]string{"digest": {"m"}})
					nodes := c.Start(2, plainOllama, aliases, clustertest.Only("b", withoutModels))
					c.Load("m", nodes[0])
					entry := nodes[1]
					const rights = `{"user":%q,"priority":"low","models":["digest"],"limits":["1/d","1 streams","50 tokens/m"]}`
					calm, paused := keyHeader(t, entry, fmt.Sprintf(rights, "calm")), keyHeader(t, entry, fmt.Sprintf(rights, "paused"))
					want := expect(t, 200, entry.Ask("POST", path, summary("digest", streams), calm...))
					job := send(t, entry, "job", path, summary("digest", streams), append(paused, "X-Priority", "high")...)
					for range 2 {
						time.Sleep(5 * time.Second)
						askQuestion(t, nodes[0])
					}
					got := expect(t, 200, job.wait())
					if listed := finishedJob(t, entry); listed.Pauses != 2 || listed.Error != "" {
						t.Errorf("the job is listed as %+v", listed)
					}
					if own := `"model":"m`; strings.Count(got.Body, own) != strings.Count(want.Body, own) {
						t.Errorf("the response names the alias's model: %v", got)
					}
					if got, want := usedBy(t, entry, "paused"), usedBy(t, entry, "calm"); got != want {
						t.Errorf("the usage is %v, and %v without pauses", got, want)
					}
					expect(t, 429, entry.Ask("POST", path, summary("digest", streams), paused...))
				})
			})
		}
	}
}

func TestARequestThatGeneratesNothingPausesNoJob(t *testing.T) {
	t.Parallel()
	for name, other := range map[string]struct {
		rights, path, body string
		header             []string
		status             int
	}{
		"a viewer":            {rights: `"role":"viewer"`, status: 403},
		"another model's key": {rights: `"models":["other"]`, status: 403},
		"past its quota":      {rights: `"limits":["1/d"]`, status: 429},
		"a wrong priority":    {rights: `"role":"user"`, header: []string{"X-Priority", "urgent"}, status: 400},
		"show":                {rights: `"role":"user"`, path: "/api/show", body: `{"model":"m"}`, status: 200},
		"a load":              {rights: `"role":"user"`, body: `{"model":"m"}`, status: 200},
		"low asks for high":   {rights: `"priority":"low"`, header: []string{"X-Priority", "high"}, status: 200},
		"the peers' route":    {rights: `"role":"user"`, path: "/internal/requests/pause", status: 403},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama)[0]
				c.Load("m", n)
				key := keyHeader(t, n, `{"user":"guest",`+other.rights+`}`)
				n.Ask("POST", "/api/generate", anyRoute, key...) // uses up a quota
				job := order(t, n, "job", 200, "X-Priority", "low")
				time.Sleep(5 * time.Second)
				path, body := cmp.Or(other.path, "/api/generate"), cmp.Or(other.body, anyRoute)
				if r := n.Ask("POST", path, body, append(key, other.header...)...); r.Status != other.status {
					t.Errorf("%v, want status %d", r, other.status)
				}
				expect(t, 200, job.wait())
				if pauses := finishedJob(t, n).Pauses; pauses > 0 {
					t.Errorf("%d pauses", pauses)
				}
			})
		})
	}
}

func TestAJobThatIsPausedInItsPromptIsNotCheckedAgainstItsLimitsAgain(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, func(s *clustertest.Setup) { s.Engine.FirstToken = 3 * time.Second })[0]
		c.Load("m", n)
		key := keyHeader(t, n, `{"user":"ann","limits":["20 tokens/d"]}`)
		job := order(t, n, "job", 100, append(key, "X-Priority", "low")...)
		time.Sleep(time.Second)
		expect(t, 200, order(t, n, "question", 30, key...).wait())
		expect(t, 200, job.wait())
	})
}

func TestAJobWhoseClientLeavesCountsWhatItGot(t *testing.T) {
	t.Parallel()
	for _, streams := range []bool{true, false} {
		for _, after := range []time.Duration{time.Second, 4 * time.Second} {
			t.Run(fmt.Sprint("streams ", streams, " after ", after), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					n := c.Start(1, plainOllama)[0]
					c.Load("m", n)
					calm, paused := keyHeader(t, n, `{"user":"calm"}`), keyHeader(t, n, `{"user":"paused","priority":"low"}`)
					job := send(t, n, "calm", "/api/chat", summary("m", streams), calm...)
					time.Sleep(5 * time.Second)
					job.leave()
					time.Sleep(news)
					job = send(t, n, "job", "/api/chat", summary("m", streams), paused...)
					time.Sleep(5 * time.Second)
					question := order(t, n, "question", 30)
					time.Sleep(after)
					job.leave()
					expect(t, 200, question.wait())
					got, want := usedBy(t, n, "paused"), usedBy(t, n, "calm")
					if got[0] != 1 || got[1] != want[1] || got[2] < want[2]-1 {
						t.Errorf("the usage is %v, and %v without a pause", got, want)
					}
				})
			})
		}
	}
}

func TestAClientCannotMarkItsRequestAsPausable(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, plainOllama, clustertest.Only("b", withoutModels))
		c.Load("m", nodes[0])
		job := order(t, nodes[0], "job", 200, "X-Priority", "low")
		time.Sleep(5 * time.Second)
		if took := expect(t, 200, order(t, nodes[1], "question", 10, "X-Ollamamax-Background", "pausable").wait()).Took; took > quickResponse {
			t.Errorf("the question took %v", took)
		}
		job.wait()
	})
}
