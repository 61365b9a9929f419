package scenarios

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// tokenTime is how long a teller's engine takes for each token, also for the first.
const tokenTime = 100 * time.Millisecond

// teller gives a node an engine that serves all requests of a test at once.
func teller(s *clustertest.Setup) {
	slots(64)(s)
	s.Engine.FirstToken, s.Engine.TokenGap = tokenTime, tokenTime
}

// direct is an http.RoundTripper that calls a handler.
type direct struct{ http.Handler }

func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	d.ServeHTTP(w, r)
	return w.Result(), nil
}

// streams are responses under way.
type streams struct {
	entry   *clustertest.Node
	prompts []clienttest.Prompt
	wait    func() []clienttest.Reply
	first   map[string]string // the node on which each has begun, by its ID
}

// begin sends all prompts at once, and returns after the time of ten tokens.
func begin(t *testing.T, entry *clustertest.Node, prompts []clienttest.Prompt) *streams {
	t.Helper()
	s := &streams{entry, prompts, clienttest.AskAll(t.Context(), entry.HTTP(), entry.URL(), prompts), map[string]string{}}
	time.Sleep(10*tokenTime + tokenTime/2)
	listed := requests(t, entry)
	for _, p := range prompts {
		if listed[p.ID].Node == "" {
			t.Fatalf("%s has not begun: %+v", p.ID, listed[p.ID])
		}
		s.first[p.ID] = listed[p.ID].Node
	}
	return s
}

// on returns how many of the responses have begun on a node. It fails the test if there are none.
func (s *streams) on(t *testing.T, node string) (n int) {
	t.Helper()
	for _, first := range s.first {
		if first == node {
			n++
		}
	}
	if n == 0 {
		t.Fatalf("%s serves nothing", node)
	}
	return n
}

// moved reports whether the entry node lists all responses that began on a node as resumed on another one.
func (s *streams) moved(t *testing.T, node string) bool {
	t.Helper()
	listed := requests(t, s.entry)
	for _, p := range s.prompts {
		goesOn := listed[p.ID].Resumes > 0 || isPassedOnWhole(p)
		if s.first[p.ID] == node && (!goesOn || listed[p.ID].Node == node) {
			return false
		}
	}
	return true
}

// isPassedOnWhole reports whether a node sees nothing of a response before its end. After a failure,
// such a response starts over.
func isPassedOnWhole(p clienttest.Prompt) bool {
	return (p.Path == "/v1/messages" || p.Path == "/v1/responses") && strings.Contains(p.Body, `"stream":false`)
}

// check waits for the responses. Each must equal that of an engine without a node, and no stream may pause for longer than given.
func (s *streams) check(t *testing.T, pause time.Duration) {
	t.Helper()
	engine := &http.Client{Transport: direct{enginetest.New(enginetest.Config{Models: []enginetest.Model{{Name: "m"}}})}}
	for i, got := range s.wait() {
		p := s.prompts[i]
		want := p.Ask(t.Context(), engine, "http://engine")
		if why := want.Incomplete() + got.Incomplete() + got.Differs(&want); why != "" {
			t.Errorf("%s %s, begun on %s: %s", p.ID, p.Path, s.first[p.ID], why)
		}
		if got.Gap > pause {
			t.Errorf("%s %s, begun on %s: it paused for %v", p.ID, p.Path, s.first[p.ID], got.Gap)
		}
	}
}

// resumePause is the longest gap in a stream that another teller resumes at once: the token that was lost, two prompts that
// only count tokens, and the first new token.
const resumePause = 4*tokenTime + atOnce

// resumes returns how many responses a node has resumed for this reason. It fails the test if the node counts others.
func resumes(t *testing.T, n *clustertest.Node, broke string) int {
	t.Helper()
	by := func(method string) float64 {
		return n.Metric(`ollamamax_resumes_total{broke="` + broke + `",method="` + method + `"}`)
	}
	count := by("raw") + by("prefill")
	if all := n.Metric("ollamamax_resumes_total"); all != count {
		t.Errorf("%s has resumed %v responses, and only %v as %s", n.Name, all, count, broke)
	}
	return int(count)
}

// logLines returns how many lines of a log contain all the parts.
func logLines(log string, parts ...string) (n int) {
	for line := range strings.Lines(log) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			n++
		}
	}
	return n
}

func TestStreamsSurviveTheDeathOfTheirNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, teller, weighted(nil), clustertest.Only("a", clustertest.Models()))
		entry, resumed := nodes[0], 0
		for _, victim := range nodes[1:] {
			c.Load("m", nodes[1:]...)
			s := begin(t, entry, clienttest.Mixed(24, "m", 40))
			n := s.on(t, victim.Name)
			for _, p := range s.prompts {
				if s.first[p.ID] == victim.Name && isPassedOnWhole(p) {
					n--
				}
			}
			victim.Kill()
			c.AwaitWithin(resumePause, "the requests are listed as resumed elsewhere", func() bool { return s.moved(t, victim.Name) })
			s.check(t, resumePause)
			resumed += n
			if counted, pauses := resumes(t, entry, "reset"), entry.Metric("ollamamax_resume_pause_seconds_count"); counted != resumed || int(pauses) != resumed {
				t.Errorf("%d streams went on, and the metrics count %d with %v pauses", resumed, counted, pauses)
			}
			if said := logLines(entry.Log(), "resumed an interrupted stream", "broke=reset", "failed="+victim.Name, "pause="); said != n {
				t.Errorf("%d streams went on, and the log says it of %d", n, said)
			}
			victim.Start()
			c.AwaitSettled()
		}
	})
}

func TestStreamsAreResumedElsewhereIfOnlyTheEngineDies(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, teller, weighted(nil))
		for _, victim := range nodes {
			c.Load("m", nodes...)
			s := begin(t, nodes[0], clienttest.Mixed(24, "m", 40))
			s.on(t, victim.Name)
			victim.StopEngine()
			c.AwaitWithin(resumePause, "the requests are listed as resumed elsewhere", func() bool { return s.moved(t, victim.Name) })
			s.check(t, resumePause)
			victim.StartEngine()
			time.Sleep(longestEjection)
			c.AwaitSettled()
		}
	})
}

// firstTokenPatience is how long an engine that need not load its model has for the first token.
const firstTokenPatience = 10 * time.Second

// wholeResponsePatience is how long it has at least for a response that is passed on whole.
const wholeResponsePatience = 30 * time.Second

func TestARequestFailsOverIfItsEngineFreezesBeforeTheFirstToken(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, teller, tokenGap(time.Millisecond), weighted(map[string]float64{"c": 1e-9}), clustertest.Only("a", clustertest.Models()))
		c.Load("m", nodes[1:]...)
		nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
		began := time.Now()
		s := begin(t, nodes[0], append(clienttest.Mixed(6, "m", 50),
			clienttest.NewPrompt("whole-0", "/v1/messages", "m", "tell all", 50, false),
			clienttest.NewPrompt("whole-1", "/api/chat", "m", "tell all", 50, false)))
		if n := s.on(t, "b"); n != len(s.prompts) {
			t.Fatalf("only %d requests went to the frozen engine", n)
		}
		s.check(t, atOnce)
		for i, r := range s.wait() {
			after := r.Lines[0].At.Sub(began)
			earliest, latest := firstTokenPatience, firstTokenPatience+2*tokenTime
			if isPassedOnWhole(s.prompts[i]) {
				earliest, latest = wholeResponsePatience, wholeResponsePatience+time.Second
			}
			if r.Node != "c" || after < earliest || after > latest {
				t.Errorf("%s was answered by %s after %v", s.prompts[i].ID, r.Node, after)
			}
		}
	})
}

func TestARequestDoesNotFailOverWhileItsEngineLoadsTheModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const load = firstTokenPatience + 3*time.Second
		nodes := c.Start(3, weighted(nil), clustertest.Only("a", clustertest.Models()), func(s *clustertest.Setup) { s.Engine.LoadTime = load })
		entry, began := nodes[0], time.Now()
		r := clienttest.NewPrompt("load", "/api/chat", "m", "hello", 20, true).Ask(t.Context(), entry.HTTP(), entry.URL())
		if why := r.Incomplete(); why != "" {
			t.Error(why)
		}
		if asked, took := total(nodes...).Requests, time.Since(began); asked != 1 || (took-load).Abs() > atOnce {
			t.Errorf("a load of %v: the engines were asked %d times, and it took %v", load, asked, took)
		}
	})
}
