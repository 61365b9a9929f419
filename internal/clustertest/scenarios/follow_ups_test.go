package scenarios

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// codingSession is the conversation of an agent with the model "m". The engine needs about ten seconds for the history of a task.
type codingSession struct {
	t        *testing.T
	node     *clustertest.Node
	system   string
	fields   string // more of them for each body
	messages []map[string]any

	histories atomic.Int64     // the series of raw requests that the engine has got
	isInSteps atomic.Bool      // the last prompt was one of these
	instead   http.HandlerFunc // handles these, unless it is nil

	afterRendering atomic.Pointer[func()]
}

func newCodingSession(t *testing.T, c *clustertest.Cluster, options ...clustertest.Option) *codingSession {
	s := &codingSession{t: t, system: strings.Repeat("Be careful. ", 500)}
	s.node = c.Start(1, append([]clustertest.Option{s.setUp}, options...)...)[0]
	return s
}

func (s *codingSession) setUp(setup *clustertest.Setup) {
	truncating(setup)
	clustertest.GPU(24)(setup)
	gpuAt("3")(setup)
	setup.Engine.GPU.Timed = true
	setup.Engine.Context = 65536
	setup.Engine.CacheTokens = 1 << 20
	setup.Engine.Models = []enginetest.Model{
		{Name: "m", Tools: true, Thinking: true, DropsThinking: true, Pace: enginetest.Pace{Prefill: 500}},
		{Name: "other"},
	}

	setup.WrapEngine = func(engine http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			isRaw := gjson.GetBytes(body, "raw").Bool()
			isPrompt := isRaw || gjson.GetBytes(body, "messages").Exists()
			if isPrompt && !s.isInSteps.Swap(isRaw) && isRaw {
				s.histories.Add(1)
			}
			if isRaw && s.instead != nil {
				s.instead(w, r)
				return
			}
			engine.ServeHTTP(w, r)
			if after := s.afterRendering.Load(); after != nil && gjson.GetBytes(body, "_debug_render_only").Bool() {
				(*after)()
			}
		})
	}
}

func (s *codingSession) add(role, text string) {
	message := map[string]any{"role": role, "content": text}
	if role == "assistant" {
		message["thinking"] = "Let me see."
	}
	s.messages = append(s.messages, message)
}

// send returns how many tokens of the prompt the engine had to process.
func (s *codingSession) send() (processed int64) {
	s.t.Helper()
	messages, _ := json.Marshal(append([]map[string]any{{"role": "system", "content": s.system}}, s.messages...))
	const body = `{"model":"m",%s"tools":[{"type":"function","function":{"name":"read"}}],"messages":%s}`
	got := s.node.Ask("POST", "/api/chat", fmt.Sprintf(body, s.fields, messages))
	expect(s.t, 200, got)
	return lastRecord(got, "prompt_eval_count").Int() - lastRecord(got, "prompt_eval_cached_count").Int()
}

// followUp sends the user's next message, and returns the tokens that it has waited for.
func (s *codingSession) followUp() int64 {
	if s.messages != nil {
		s.add("assistant", "Done.")
	}
	s.add("user", fmt.Sprint("Task ", len(s.messages)))
	return s.send()
}

// task plays a whole task. It returns the tokens that its first request has waited for.
func (s *codingSession) task() int64 {
	waited := s.followUp()
	s.add("assistant", "Reading.")
	s.add("tool", strings.Repeat(fmt.Sprint(len(s.messages), " "), taskTokens))
	s.send()
	return waited
}

// twoTasks shows the node that this agent gets follow-ups.
func (s *codingSession) twoTasks() {
	s.task()
	s.task()
}

const taskTokens = 5000

func (s *codingSession) wantHistories(want int64) {
	s.t.Helper()
	if got := s.histories.Load(); got != want {
		s.t.Errorf("the engine got %d histories, want %d", got, want)
	}
}

func TestAFollowUpDoesNotWaitForTheLastTask(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		s := newCodingSession(t, c)
		s.task()
		time.Sleep(time.Minute)
		if got := s.task(); got < taskTokens {
			t.Errorf("the first follow-up waited for %d tokens, want the whole task, because a script would get none", got)
		}
		time.Sleep(time.Minute)
		if got := s.task(); got > 100 {
			t.Errorf("the second follow-up waited for %d tokens, want at most 100", got)
		}
		time.Sleep(time.Minute)

		// Another session of the same agent gains from its first follow-up on.
		s.system += "This is another folder."
		s.messages = nil
		s.task()
		time.Sleep(time.Minute)
		if got := s.followUp(); got > 100 {
			t.Errorf("a new session's follow-up waited for %d tokens, want at most 100", got)
		}
		time.Sleep(time.Minute)

		history := s.node.Ask("GET", "/api/v1/history", "").Body
		if got := gjson.Get(history, "entries.#").Int(); got != 9 {
			t.Errorf("the history has %d requests, want only the client's 9", got)
		}
		if got := gjson.Get(history, "entries.0.gains.saved_tokens").Int(); got < taskTokens/2 || got > taskTokens+100 {
			t.Errorf("the last follow-up reports %d saved tokens, want nearly the task's %d", got, taskTokens)
		}
		if got := len(s.node.Engine.Loads()); got != 1 {
			t.Errorf("got %d loads, want 1", got)
		}
	})
}

func TestAPauseIsUsedOnlyIfNobodyIsDisturbed(t *testing.T) {
	t.Parallel()
	ask := func(body string) func(*codingSession) {
		return func(s *codingSession) { expect(s.t, 200, s.node.Ask("POST", "/api/generate", body)) }
	}
	for name, row := range map[string]struct {
		setUp  clustertest.Option
		fields string
		then   func(*codingSession) // right after the task
		want   int64
	}{
		"an idle GPU":             {want: 1},
		"with runner options":     {fields: `"keep_alive":"1h","options":{"num_ctx":40000,"num_batch":256},`, want: 1},
		"after a title":           {then: ask(`{"model":"m","prompt":"Write a title."}`), want: 1},
		"a title that reloads":    {then: ask(`{"model":"m","prompt":"Write a title.","options":{"num_batch":128}}`)},
		"after another model":     {then: ask(`{"model":"other","prompt":"Hello"}`)},
		"after another long text": {then: ask(`{"model":"m","prompt":"` + strings.Repeat("a ", 8000) + `"}`)},
		"after a new session": {then: func(s *codingSession) {
			s.messages = nil
			s.followUp()
		}},
		"after an unload":        {then: ask(`{"model":"m","keep_alive":0}`)},
		"after a direct unload":  {then: func(s *codingSession) { askDirectly(s.t, s.node, "/api/generate", `{"model":"m","keep_alive":0}`) }},
		"a short keep-alive":     {fields: `"keep_alive":"3s",`},
		"keep_alive is 0":        {fields: `"keep_alive":0,`},
		"a busy GPU":             {setUp: gpuAt("97")},
		"checkpoints are off":    {setUp: func(s *clustertest.Setup) { s.Config.PromptCache.Checkpoints = false }},
		"background work is off": {setUp: func(s *clustertest.Setup) { s.Config.Schedule.BackgroundWork = false }},
		"on battery": {setUp: func(s *clustertest.Setup) {
			s.Machine = machinetest.New("a", "windows", "amd64", 32).Disk(500).Power(0, 1).System()
		}},
		"a reservation": {then: func(s *codingSession) {
			expect(s.t, 200, s.node.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"3h"}`))
		}},
		"a slow tool": {setUp: alwaysCallsTools},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				var options []clustertest.Option
				if row.setUp != nil {
					options = append(options, row.setUp)
				}
				s := newCodingSession(t, c, options...)
				s.fields = row.fields
				s.twoTasks()
				if row.then != nil {
					row.then(s)
				}
				loads := len(s.node.Engine.Loads())

				time.Sleep(time.Minute)
				s.wantHistories(row.want)
				if got := len(s.node.Engine.Loads()); got != loads {
					t.Errorf("got %d loads in the pause, want none", got-loads)
				}
			})
		})
	}
}

// alwaysCallsTools puts a tool call before each response to a chat.
func alwaysCallsTools(s *clustertest.Setup) {
	wrap := s.WrapEngine
	s.WrapEngine = func(engine http.Handler) http.Handler {
		return wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if gjson.GetBytes(body, "tools").Exists() && !gjson.GetBytes(body, "_debug_render_only").Bool() {
				w.Header().Set("Content-Type", "application/x-ndjson")
				fmt.Fprintln(w, `{"model":"m","message":{"role":"assistant","tool_calls":[{"function":{"name":"read","arguments":{}}}]},"done":false}`)
			}
			engine.ServeHTTP(w, r)
		}))
	}
}

func TestAPauseIsNotUsedForAMinuteAfterDirectUse(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		s := newCodingSession(t, c)
		s.task()
		time.Sleep(10 * time.Second)
		askDirectly(t, s.node, "/api/generate", `{"model":"m","prompt":"Hello"}`)
		time.Sleep(10 * time.Second)
		s.task()
		time.Sleep(time.Minute)
		s.wantHistories(0)

		s.task()
		time.Sleep(time.Minute)
		s.wantHistories(1)
	})
}

func TestTheWorkInAPauseStopsAtOnce(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*codingSession){
		"a new session": func(s *codingSession) {
			s.messages = nil
			s.followUp()
		},
		"another model": func(s *codingSession) { s.node.Generate("other", "Hello") },
		"a short text":  func(s *codingSession) { s.node.Generate("m", "Hello") },
		"a reservation": func(s *codingSession) { s.node.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"3h"}`) },
		"a stop":        func(s *codingSession) { s.node.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				s := newCodingSession(t, c)
				stopped := make(chan time.Time, 2)
				s.instead = func(_ http.ResponseWriter, r *http.Request) {
					select {
					case <-r.Context().Done():
						stopped <- time.Now()
					case <-time.After(30 * time.Second):
					}
				}
				s.twoTasks()
				time.Sleep(10 * time.Second)

				began := time.Now()
				event(s)
				time.Sleep(time.Minute)
				s.wantHistories(1)
				if len(stopped) == 0 || (<-stopped).Sub(began) > time.Second {
					t.Error("the engine went on with the history, want it to stop within a second")
				}
			})
		})
	}
}

func TestAnEarlyFollowUpCancelsNoStepAndUsesItsWork(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		s := newCodingSession(t, c)
		s.twoTasks()
		s.instead = func(w http.ResponseWriter, r *http.Request) {
			s.node.Engine.ServeHTTP(w, r)
			if r.Context().Err() != nil {
				t.Error("a step was cancelled, want the follow-up to wait for it")
			}
		}
		time.Sleep(5 * time.Second)
		if got := s.followUp(); got < taskTokens/10 || got > taskTokens*8/10 {
			t.Errorf("the follow-up processed %d tokens, want only the rest of the task's %d", got, taskTokens)
		}
	})
}

func TestADirectRequestWaitsForOneStepOfTheHistory(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		s := newCodingSession(t, c)
		s.twoTasks()
		time.Sleep(3 * time.Second)

		began := time.Now()
		askDirectly(t, s.node, "/api/generate", `{"model":"m","prompt":"Hello"}`)
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("the direct request took %v, want less than the history's ten seconds", took)
		}
	})
}

func TestAFailedHistoryIsNotRepeatedAndHarmsNoFollowUp(t *testing.T) {
	t.Parallel()
	for name, instead := range map[string]http.HandlerFunc{
		"an error": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, `{"error":"failed"}`, 500) },
		"a broken connection": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"do`)
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				s := newCodingSession(t, c)
				s.instead = instead
				s.twoTasks()
				time.Sleep(time.Minute)
				s.wantHistories(1)
				if got := s.followUp(); got < taskTokens {
					t.Errorf("the follow-up waited for %d tokens, want the whole task as with Ollama alone", got)
				}
			})
		})
	}
}

func TestThePausesWorkIsNotMistakenForTheOwners(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var pc gamingPC
		s := newCodingSession(t, c, pc.setUp)
		s.instead = func(w http.ResponseWriter, _ *http.Request) {
			pc.runAt(100, time.Minute)
			pc.percent.Store(0)
			fmt.Fprint(w, `{"done":true,"prompt_eval_count":9000,"prompt_eval_cached_count":4000,"eval_count":1}`)
		}
		s.twoTasks()
		time.Sleep(50 * time.Second)

		s.wantHistories(1)
		if got := s.node.View().SelfNode().Unavailable; got != "" {
			t.Errorf("the node is unavailable (%s), want it to know that its own work keeps the GPU busy", got)
		}
	})
}

func TestAPauseProlongsTheKeepAliveOnlyByItsOwnTime(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		s := newCodingSession(t, c)
		s.twoTasks()
		time.Sleep(5*time.Minute + 20*time.Second)

		s.wantHistories(1)
		if got := gjson.Get(askEngine(s.node, "GET", "/api/ps", ""), "models.#").Int(); got != 0 {
			t.Errorf("got %d loaded models, want none", got)
		}
	})
}

func TestAHistoryEndsAfterAMinute(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		s := newCodingSession(t, c)
		var hasEnded atomic.Bool
		s.instead = func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			hasEnded.Store(true)
		}
		s.twoTasks()
		time.Sleep(65 * time.Second)
		if !hasEnded.Load() {
			t.Error("the engine still has the history, want it cancelled")
		}
	})
}

func TestAModelThatIsUnloadedBetweenThePausesRequestsStaysUnloaded(t *testing.T) {
	t.Parallel()
	for _, unloadsAfter := range []int64{1, 2, 3} {
		t.Run(fmt.Sprint("after rendering ", unloadsAfter), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				s := newCodingSession(t, c)
				s.twoTasks()

				var renderings atomic.Int64
				s.afterRendering.Store(new(func() {
					if renderings.Add(1) == unloadsAfter {
						askEngine(s.node, "POST", "/api/generate", `{"model":"m","keep_alive":0}`)
						time.Sleep(time.Second)
					}
				}))
				time.Sleep(time.Minute)
				if got := len(s.node.Engine.Loads()); got != 1 || renderings.Load() != unloadsAfter {
					t.Errorf("got %d loads and %d renderings, want 1 and %d", got, renderings.Load(), unloadsAfter)
				}
			})
		})
	}
}
