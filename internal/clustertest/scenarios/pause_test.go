package scenarios

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

const (
	jobGap    = 100 * time.Millisecond
	jobTokens = 600 // a minute
	// quickResponse is the longest that a question of ten tokens may take beside a job.
	quickResponse = 10*jobGap + 500*time.Millisecond
)

// plainOllama is an Ollama as most users run it. Its node is not told the number of slots.
func plainOllama(s *clustertest.Setup) {
	s.Engine.Slots, s.Engine.TokenGap, s.Engine.LoadTime = 1, jobGap, 2*time.Second
}

func withoutModels(s *clustertest.Setup) {
	s.Engine.Models = []enginetest.Model{{Name: "unrelated"}}
}

// lowPriority sends X-Priority, and removes the keep-alives from the responses.
type lowPriority struct{ http.RoundTripper }

func (l lowPriority) RoundTrip(r *http.Request) (*http.Response, error) {
	r.Header.Set("X-Priority", "low")
	resp, err := l.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	keepAlives := strings.NewReplacer(": keep-alive\n", "", "event: ping\ndata: {\"type\":\"ping\"}\n\n", "")
	resp.Body = io.NopCloser(strings.NewReader(keepAlives.Replace(string(text))))
	return resp, err
}

// runJob sends a prompt with low priority, and fails the test unless it gets what an undisturbed engine would give.
func runJob(ctx context.Context, t *testing.T, entry *clustertest.Node, p clienttest.Prompt) {
	got := p.Ask(ctx, &http.Client{Transport: lowPriority{entry.HTTP().Transport}}, entry.URL())
	if ctx.Err() != nil {
		return
	}
	engine := &http.Client{Transport: direct{enginetest.New(enginetest.Config{Models: []enginetest.Model{{Name: "m"}}})}}
	want := p.Ask(t.Context(), engine, "http://engine")
	if why := want.Incomplete() + got.Incomplete() + got.Differs(&want); why != "" {
		t.Errorf("%s on %s: %s", p.ID, p.Path, why)
	}
}

// beginJob starts a job of a minute, and lets it run for five seconds.
func beginJob(ctx context.Context, t *testing.T, entry *clustertest.Node, path string, streams bool) (wait func()) {
	var job sync.WaitGroup
	job.Go(func() { runJob(ctx, t, entry, clienttest.NewPrompt("job", path, "m", "summarize", jobTokens, streams)) })
	time.Sleep(5 * time.Second)
	return job.Wait
}

func askQuestion(t *testing.T, entry *clustertest.Node) time.Duration {
	t.Helper()
	return expect(t, 200, order(t, entry, "question", 10).wait()).Took
}

func finishedJob(t *testing.T, entry *clustertest.Node) api.Request {
	t.Helper()
	for _, r := range decode[api.Requests](t, entry.Ask("GET", "/api/v1/requests?recent=true", "")).Requests {
		if r.ID == "job" {
			return r
		}
	}
	t.Fatal("the job is not listed")
	return api.Request{}
}

func TestAQuestionDoesNotWaitBehindABackgroundJob(t *testing.T) {
	t.Parallel()
	for _, path := range clienttest.Routes {
		for _, streams := range []bool{true, false} {
			if !streams && slices.Contains(unaggregatedRoutes, path) {
				continue
			}
			t.Run(fmt.Sprint(path, " streams ", streams), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					n := c.Start(1, plainOllama)[0]
					c.Load("m", n)
					wait := beginJob(t.Context(), t, n, path, streams)
					for range 5 { // more than gateway.resume.attempts
						if took := askQuestion(t, n); took > quickResponse {
							t.Errorf("the question took %v", took)
						}
						time.Sleep(8 * time.Second)
					}
					wait()
					job := finishedJob(t, n)
					if job.Pauses != 5 || job.Resumes != 0 || job.FailedNode != "" || !strings.Contains(job.Why, "paused") {
						t.Errorf("the job is listed as %+v", job)
					}
					if took := time.Duration(job.Took); took > jobTokens*jobGap+5*quickResponse {
						t.Errorf("the job took %v", took)
					}
				})
			})
		}
	}
}

// unaggregatedRoutes are those on which the gateway asks for no stream unless its client does.
var unaggregatedRoutes = []string{"/v1/messages", "/v1/responses"}

func TestAJobThatTheEngineDoesNotStreamStartsOverUntilItHasLostTooMuch(t *testing.T) {
	t.Parallel()
	for _, path := range unaggregatedRoutes {
		for _, entry := range []string{"a", "b"} {
			t.Run(fmt.Sprint(path, " through ", entry), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					n := c.Start(2, plainOllama, clustertest.Only("b", withoutModels))[0]
					c.Load("m", n)
					wait := beginJob(t.Context(), t, c.Node(entry), path, false)
					if took := askQuestion(t, n); took > quickResponse {
						t.Errorf("the question took %v, want at most %v", took, quickResponse)
					}

					time.Sleep(30 * time.Second)
					askQuestion(t, n)
					wait()
					const longest = jobTokens*jobGap + 10*time.Second
					if job := finishedJob(t, c.Node(entry)); job.Pauses != 1 || job.FailedNode != "" || time.Duration(job.Took) > longest {
						t.Errorf("the job is listed as %+v, want one pause, and at most %v", job, longest)
					}
				})
			})
		}
	}
}

func TestAJobGivesWayWhicheverNodesTheRequestsEnter(t *testing.T) {
	t.Parallel()
	for _, entries := range []string{"ab", "ba", "bb", "bc"} { // of the job and the question; only a has the model
		t.Run(entries, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(3, plainOllama, clustertest.Only("b", withoutModels), clustertest.Only("c", withoutModels))
				c.Load("m", nodes[0])
				jobs, questions := c.Node(entries[:1]), c.Node(entries[1:])
				wait := beginJob(t.Context(), t, jobs, "/api/chat", true)
				for range 3 {
					if took := askQuestion(t, questions); took > quickResponse {
						t.Errorf("the question took %v", took)
					}
					time.Sleep(10 * time.Second)
				}
				wait()
				if job := finishedJob(t, jobs); job.Pauses != 3 || time.Duration(job.Took) > jobTokens*jobGap+3*2*quickResponse {
					t.Errorf("the job is listed as %+v", job)
				}
			})
		})
	}
}

func TestOnlyABackgroundJobThatCanBeResumedIsPaused(t *testing.T) {
	t.Parallel()
	const plain = `{"model":"m","messages":[{"role":"user","content":"x"}],"options":{"num_predict":200}`
	low := []string{"X-Priority", "low"}
	for name, job := range map[string]struct {
		body     string
		header   []string
		isOff    bool
		after    time.Duration
		isPaused bool
	}{
		"low":               {body: plain + "}", header: low, isPaused: true},
		"normal":            {body: plain + "}"},
		"turned off":        {body: plain + "}", header: low, isOff: true},
		"with a deadline":   {body: plain + "}", header: append(low, "X-Deadline", "25s")},
		"about to end":      {body: plain + "}", header: low, after: 14500 * time.Millisecond},
		"a stream of tools": {body: plain + `,"tools":[{"type":"function","function":{"name":"f"}}]}`, header: low},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama, func(s *clustertest.Setup) { s.Config.Gateway.Resume.Pause = !job.isOff })[0]
				c.Load("m", n)
				running := send(t, n, "job", "/api/chat", job.body, job.header...)
				time.Sleep(5*time.Second + job.after)
				if _, runs := requests(t, n)["job"]; !runs {
					t.Fatal("the job has ended before the question")
				}
				expect(t, 200, order(t, n, "question", 10, "X-Priority", "high").wait())
				expect(t, 200, running.wait())
				if pauses := finishedJob(t, n).Pauses; (pauses > 0) != job.isPaused {
					t.Errorf("%d pauses", pauses)
				}
			})
		})
	}
}

func TestAnIdleNodeIsPreferredToAPause(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, plainOllama)
		c.Load("m", nodes...)
		wait := beginJob(t.Context(), t, nodes[0], "/api/chat", true)
		took := askQuestion(t, nodes[0])
		wait()
		if pauses := finishedJob(t, nodes[0]).Pauses; pauses > 0 || took > quickResponse {
			t.Errorf("%d pauses, and the question took %v", pauses, took)
		}
	})
}

func TestTenQuestionsAtOnceNeedOnePause(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama)[0]
		c.Load("m", n)
		wait := beginJob(t.Context(), t, n, "/api/chat", true)
		next := order(t, n, "next job", 100, "X-Priority", "low")
		for _, question := range orderMany(t, n, "question", 10, 10) {
			if took := expect(t, 200, question.wait()).Took; took > 10*quickResponse {
				t.Errorf("a question took %v", took)
			}
		}
		wait()
		expect(t, 200, next.wait())
		if pauses := finishedJob(t, n).Pauses; pauses != 1 {
			t.Errorf("%d pauses", pauses)
		}
	})
}

func TestJobsKeepAFifthOfTheEngineUnderConstantChats(t *testing.T) {
	t.Parallel()
	for _, tokens := range []int{20, 600} {
		t.Run(fmt.Sprint(tokens, " tokens"), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama)[0]
				c.Load("m", n)
				const span = 10 * time.Minute
				end := time.Now().Add(span)
				var chats sync.WaitGroup
				chats.Go(func() {
					for time.Now().Before(end) {
						order(t, n, "chat", 50).wait()
					}
				})
				var worked time.Duration
				for own := time.Duration(tokens) * jobGap; time.Now().Before(end); worked += own {
					if took := expect(t, 200, order(t, n, "job", tokens, "X-Priority", "low").wait()).Took; took > own*5/4+35*time.Second {
						t.Errorf("a job of %v kept its client in silence for %v", own, took)
					}
				}
				chats.Wait()
				if worked < span/6 {
					t.Errorf("the jobs have worked for %v of %v", worked, span)
				}
			})
		})
	}
}

func TestAPausedJobWaitsForAToolsResultButLeavesNoGPUIdle(t *testing.T) {
	t.Parallel()
	for _, entries := range []string{"aa", "ab", "ba", "bc"} {
		t.Run(entries, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				const loadTime, toolTime, longestIdle = time.Second, 300 * time.Millisecond, 3 * time.Second
				roomForOne := func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "m", Size: 1 << 30}, {Name: "chat", Size: 1 << 30}}
					s.Engine.MaxLoadedModels, s.Engine.LoadTime = 1, loadTime
				}
				nodes := c.Start(3, plainOllama, roomForOne, clustertest.Only("b", withoutModels), clustertest.Only("c", withoutModels))
				c.Load("m", nodes[0])
				wait := beginJob(t.Context(), t, c.Node(entries[:1]), "/v1/chat/completions", true)

				for command := range 3 {
					before := total(nodes[0]).Loads
					for range 2 { // a tool call, and the response to its result
						body := `{"model":"chat","prompt":"hello","stream":false,"options":{"num_predict":10}}`
						if took := expect(t, 200, c.Node(entries[1:]).Ask("POST", "/api/generate", body)).Took; took > loadTime+quickResponse {
							t.Errorf("command %d took %v, want at most %v", command, took, loadTime+quickResponse)
						}
						time.Sleep(toolTime)
					}
					time.Sleep(longestIdle - toolTime)
					if loads := total(nodes[0]).Loads - before; loads != 2 {
						t.Errorf("%d loads until %v after command %d, want one for it and one for the job", loads, longestIdle, command)
					}
					time.Sleep(8 * time.Second)
				}
				wait()
			})
		})
	}
}

func TestAPausedJobSurvivesItsNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, plainOllama, slots(1), clustertest.Only("a", withoutModels))
		c.Load("m", nodes[1:]...)
		wait := beginJob(t.Context(), t, nodes[0], "/api/chat", true)
		first := c.Node(requests(t, nodes[0])["job"].Node)
		chats := orderMany(t, nodes[0], "chat", 2, 100)
		time.Sleep(2 * time.Second)
		if job := requests(t, nodes[0])["job"]; job.Pauses != 1 || job.State != api.RequestWaiting {
			t.Fatalf("the job is listed as %+v", job)
		}
		first.Kill()
		for _, chat := range chats {
			expect(t, 200, chat.wait())
		}
		wait()
	})
}

// Jobs and questions enter through random nodes, and some of the jobs' clients leave.
func TestDrawnJobsAndQuestionsLoseNoWordAndNoSlot(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				draw := rand.New(rand.NewPCG(seed, 69))
				nodes := c.Start(1+draw.IntN(3), plainOllama)
				c.Load("m", nodes...)
				var clients sync.WaitGroup
				for i := range 30 {
					entry := nodes[draw.IntN(len(nodes))]
					path := clienttest.Routes[draw.IntN(len(clienttest.Routes))]
					p := clienttest.NewPrompt(fmt.Sprint("job-", i), path, "m", fmt.Sprint("tale ", i), 20+draw.IntN(200), draw.IntN(2) == 0)
					patience := []time.Duration{time.Hour, time.Hour, time.Duration(draw.IntN(20_000)) * time.Millisecond}[draw.IntN(3)]
					if draw.IntN(2) == 0 {
						clients.Go(func() { expect(t, 200, order(t, entry, fmt.Sprint("question-", i), 20).wait()) })
					} else {
						ctx, leave := context.WithTimeout(t.Context(), patience)
						defer leave()
						clients.Go(func() { runJob(ctx, t, entry, p) })
					}
					time.Sleep(time.Duration(draw.IntN(4000)) * time.Millisecond)
				}
				clients.Wait()
				time.Sleep(news)
				for _, n := range nodes {
					if took := askQuestion(t, n); took > quickResponse || len(requests(t, n)) > 0 || n.Engine.Stats().InFlight > 0 {
						t.Errorf("%s is not idle: a question took %v", n.Name, took)
					}
				}
			})
		})
	}
}
