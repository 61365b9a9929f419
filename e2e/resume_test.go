package e2e

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// firstToken is how long the fake engines of teller take before the first token, to simulate the prefill.
const firstToken = 20 * time.Millisecond

// unfrozen makes a gateway patient, so that a pause of a busy machine does not look like a frozen engine.
const unfrozen = "gateway: {stall: {floor: 20s, ceiling: 20s}}\n"

// evenEntryNode is a node without models that sends the other nodes equal shares of the requests, whatever their speed.
func evenEntryNode(t *testing.T) *member {
	t.Helper()
	return evenly(t, unfrozen)
}

// evenly is like evenEntryNode, with other settings.
func evenly(t *testing.T, config string) *member {
	t.Helper()
	m := fakeMember(t, "a")
	m.args = append(m.args, "--config", configured(t, "schedule: {policy: weighted}\n"+config))
	return m
}

// teller is a node that supervises a fake Ollama, which generates a hundred tokens a second.
func teller(t *testing.T, name string) *member {
	t.Helper()
	m := supervisedFake(t, name)
	m.env = []string{"FAKEENGINE_MODELS=m", "FAKEENGINE_CHILD=1", fmt.Sprintf("FAKEENGINE_ARGS=-slots 128 -first-token %v -token-gap 10ms", firstToken)}
	m.args = append(m.args, "--config", configured(t, "engine: {slots: 128}\n"+unfrozen))
	return m
}

// underWay returns the requests that a member is serving, by id.
func underWay(t *testing.T, m *member) map[string]api.Request {
	t.Helper()
	all := map[string]api.Request{}
	for _, r := range serving(t, m) {
		all[r.ID] = r
	}
	return all
}

// comesInOnePiece reports whether the entry node gets a prompt's response only at its end. Another node then starts it over.
func comesInOnePiece(p prompt) bool {
	return !p.Stream && (p.Path == "/v1/messages" || p.Path == "/v1/responses")
}

// begun waits until each prompt's response has the given number of pieces. It returns which node generates each response.
func begun(t *testing.T, entry *member, prompts []prompt, pieces int64) (first map[string]string) {
	t.Helper()
	first, ready := map[string]string{}, map[string]bool{}
	eventually(t, "all answers have begun", func() bool {
		for id, r := range underWay(t, entry) {
			if r.Node != "" {
				first[id] = r.Node
			}
			hasNoPieces := slices.ContainsFunc(prompts, func(p prompt) bool { return p.ID == id && comesInOnePiece(p) })
			ready[id] = ready[id] || hasNoPieces || r.Node != "" && r.Pieces >= pieces
		}
		return len(ready) == len(prompts) && !slices.Contains(slices.Collect(maps.Values(ready)), false)
	})
	return first
}

// interrupted has prompts whose nodes fail in the middle of the responses.
type interrupted struct {
	prompts []prompt
	wait    func() []reply
	first   map[string]string // which node each response began on
	failed  []string
	at      time.Time // before they failed
}

// interrupt sends all prompts, calls fail in the middle of the responses, and waits until other nodes continue the broken responses.
func interrupt(t *testing.T, entry *member, prompts []prompt, pieces int64, fail func(), failed ...string) *interrupted {
	t.Helper()
	s := &interrupted{prompts: prompts, wait: askAll(t.Context(), entry.url, prompts), failed: failed}
	s.first = begun(t, entry, prompts, pieces)
	s.at = time.Now()
	fail()
	eventually(t, "the requests that are listed go on elsewhere", func() bool {
		all := underWay(t, entry)
		return !slices.ContainsFunc(prompts, func(p prompt) bool {
			r, listed := all[p.ID]
			return listed && slices.Contains(failed, s.first[p.ID]) && (r.Resumes == 0 && !comesInOnePiece(p) || slices.Contains(failed, r.Node))
		})
	})
	return s
}

// broken reports whether a prompt's node failed before the end of the response.
func (s *interrupted) broken(i int) bool {
	lines := s.wait()[i].Lines
	return slices.Contains(s.failed, s.first[s.prompts[i].ID]) && (len(lines) == 0 || lines[len(lines)-1].At.After(s.at))
}

// mustBeResumed returns how many responses another node must have continued.
func (s *interrupted) mustBeResumed() (n int) {
	for i, p := range s.prompts {
		if s.broken(i) && !comesInOnePiece(p) {
			n++
		}
	}
	return n
}

// killing is interrupt, with nodes and their engines killed.
func killing(t *testing.T, entry *member, prompts []prompt, pieces int64, victims ...*member) *interrupted {
	t.Helper()
	var names []string
	for _, m := range victims {
		names = append(names, m.name)
	}
	return interrupt(t, entry, prompts, pieces, func() {
		var dying sync.WaitGroup
		for _, m := range victims {
			dying.Go(func() { m.crash(t) })
		}
		dying.Wait()
	}, names...)
}

// resumes returns how often a member's gateway resumed responses on another node: in all, and by the labels of the metric.
func resumes(t *testing.T, m *member) (by map[string]int, n int) {
	t.Helper()
	by = map[string]int{}
	_, text := ask(t, "GET", m.url+"/metrics", "")
	for l := range strings.Lines(text) {
		labels, value, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(l), "ollamamax_resumes_total{"), "} ")
		if ok && strings.HasPrefix(l, "ollamamax_resumes_total{") {
			var count int
			if _, err := fmt.Sscan(value, &count); err != nil {
				t.Fatal(err)
			}
			by[labels] = count
			n += count
		}
	}
	return by, n
}

var engineStarted = regexp.MustCompile(`msg="engine started".* addr=(\S+)`)

// loadEverywhere loads a model in the members' own engines, and waits until the entry node knows.
func loadEverywhere(t *testing.T, entry *member, model string, members ...*member) {
	t.Helper()
	for _, m := range members {
		started := engineStarted.FindAllStringSubmatch(m.output.String(), -1)
		if code, text := ask(t, "POST", "http://"+started[len(started)-1][1]+"/api/generate", fmt.Sprintf(`{"model":%q}`, model)); code != 200 {
			t.Fatalf("load %s on %s: %d %s", model, m.name, code, text)
		}
	}
	eventually(t, "all have it loaded", func() bool {
		_, text := ask(t, "GET", entry.url+"/api/v1/models/"+model, "")
		return strings.Count(text, `"loaded":true`) >= len(members)
	})
}

// back starts killed members again and waits until they can serve.
func back(t *testing.T, c testCluster, victims ...*member) {
	t.Helper()
	for _, m := range victims {
		m.start(t)
	}
	for _, m := range victims {
		m.up(t)
	}
	c.settled(t)
}

func TestFiguresOfStreamsWhoseNodesDie(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	for _, tc := range []struct {
		name    string
		rounds  int
		tellers []string
		die     int
	}{{"one of three nodes", 20, []string{"b", "c"}, 1}, {"two of four nodes", 4, []string{"b", "c", "d"}, 2}} {
		t.Run(tc.name, func(t *testing.T) {
			c := testCluster{evenEntryNode(t)}
			for _, name := range tc.tellers {
				c = append(c, teller(t, name))
			}
			form(t, c...)
			loadEverywhere(t, c[0], "m", c[1:]...)
			entry, prompts := c[0], clienttest.Mixed(64, "m", 200)
			want := undisturbed(t, entry.url, prompts)
			var all tally
			for round := range tc.rounds {
				var victims []*member
				for i := range tc.die {
					victims = append(victims, c[1+(round+i)%len(tc.tellers)])
				}
				r := killing(t, entry, prompts, int64(10+10*(round%7)), victims...)
				back(t, c, victims...) // while the responses go on
				all.add(r, want, firstToken)
			}
			all.report(t, fmt.Sprintf("%s killed, %d rounds", tc.name, tc.rounds))
			if p99 := quantile(all.pauses, .99); p99 > 3*time.Second {
				t.Errorf("the pause is %v at p99", p99)
			}
			by, _ := resumes(t, entry)
			t.Logf("resumes: %v", by)
		})
	}
}
