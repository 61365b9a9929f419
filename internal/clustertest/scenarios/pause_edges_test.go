package scenarios

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func sendJob(t *testing.T, entry *clustertest.Node, path, body string) pending {
	return send(t, entry, "job", path, body, "X-Priority", "low")
}

// The mock's prompt does not show images, and its template closes a begun response. So such a response can only be generated again.
func closedVisionModel(s *clustertest.Setup) {
	s.Engine.Models, s.Engine.ClosesAssistant = []enginetest.Model{{Name: "m", Vision: true}}, true
}

func TestAStreamIsNotPausedIfTheTemplateCannotContinueIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, closedVisionModel, func(s *clustertest.Setup) { s.Engine.Sampling = true })[0]
		c.Load("m", n)
		const image = `{"type":"image","source":{"type":"base64","media_type":"image/png","data":"aGVsbG8="}}`
		job := sendJob(t, n, "/v1/messages", // which has no seed
			`{"model":"m","stream":true,"max_tokens":200,"temperature":1,"messages":[{"role":"user","content":[`+image+`]}]}`)
		time.Sleep(5 * time.Second)
		askQuestion(t, n)
		expect(t, 200, job.wait())
		if job := finishedJob(t, n); job.Error != "" || job.Pauses > 0 {
			t.Errorf("the job is listed as %+v", job)
		}
	})
}

func TestAJobThatStartsOverAfterEachPauseEnds(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, closedVisionModel)[0]
		c.Load("m", n)
		job := sendJob(t, n, "/api/chat",
			`{"model":"m","stream":false,"messages":[{"role":"user","content":"x","images":["aGVsbG8="]}],"options":{"num_predict":300}}`)
		for range 15 {
			time.Sleep(10 * time.Second)
			askQuestion(t, n)
		}
		if took := expect(t, 200, job.wait()).Took; took > time.Minute {
			t.Errorf("a job of 30 s took %v", took)
		}
	})
}

func TestAJobWithAThinkingModelIsPausedInItsText(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, func(s *clustertest.Setup) { s.Engine.Models = []enginetest.Model{{Name: "m", Thinking: true}} })[0]
		c.Load("m", n)
		job := sendJob(t, n, "/api/chat", `{"model":"m","messages":[{"role":"user","content":"x"}],"options":{"num_predict":200}}`)
		time.Sleep(10 * time.Second)
		if took := askQuestion(t, n); took > quickResponse {
			t.Errorf("the question took %v", took)
		}
		expect(t, 200, job.wait())
		if job := finishedJob(t, n); job.Error != "" || job.Pauses != 1 {
			t.Errorf("the job is listed as %+v", job)
		}
	})
}

func TestAPauseDoesNotCountAgainstTheQueuesWaitLimit(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama, func(s *clustertest.Setup) {
			s.Config.Gateway.Queue.Wait, s.Engine.FirstToken = 5*time.Second, 3*time.Second
		})[0]
		c.Load("m", n)
		job := order(t, n, "job", 100, "X-Priority", "low")
		time.Sleep(time.Second)
		expect(t, 200, order(t, n, "question", 80).wait())
		expect(t, 200, job.wait())
		if pauses := finishedJob(t, n).Pauses; pauses != 1 {
			t.Errorf("%d pauses", pauses)
		}
	})
}

func TestAPausedJobThatNeedsAnotherMethodBlamesNoNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, plainOllama)[0] // its model does not finish JSON without the grammar
		c.Load("m", n)
		job := sendJob(t, n, "/api/generate", `{"model":"m","prompt":"x","format":"json","stream":false,"options":{"num_predict":200}}`)
		time.Sleep(3 * time.Second)
		askQuestion(t, n)
		expect(t, 200, job.wait())
		if job := finishedJob(t, n); job.Pauses != 1 || job.Resumes > 0 || job.FailedNode != "" {
			t.Errorf("the job is listed as %+v", job)
		}
	})
}

func TestABatchGivesWayEvenIfItsModelWasNotLoaded(t *testing.T) {
	t.Parallel()
	for _, room := range []int{1, 2} {
		t.Run(fmt.Sprint("room for ", room), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama, func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "m"}, {Name: "e", Embedding: true}}
					s.Engine.MaxLoadedModels, s.Engine.Prefill = room, 100
				})[0]
				c.Load("m", n)
				const text = `"a b c d e f g h i j"`
				job := sendJob(t, n, "/api/embed", `{"model":"e","input":[`+strings.Repeat(text+",", 600)+text+`]}`)
				time.Sleep(8 * time.Second)
				if took := askQuestion(t, n); took > 2*time.Second+quickResponse { // with a load
					t.Errorf("the question took %v", took)
				}
				expect(t, 200, job.wait())
			})
		})
	}
}

func TestABatchGivesWayOnlyIfItsModelFitsBesideTheLoadedOnes(t *testing.T) {
	t.Parallel()
	for gib, wantLoads := range map[int64]int{8: 3, 16: 2} {
		t.Run(fmt.Sprint(gib, " GiB"), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, plainOllama, clustertest.GPU(gib), func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "m", Size: 4418 << 20}, {Name: "e", Embedding: true, Size: 4 << 30}}
					s.Engine.Prefill = 200
					s.Engine.Context = 4096 // otherwise each model's window fills the GPU
				})[0]
				c.Load("m", n)
				const text = `"a b c d e f g h i j"`
				job := sendJob(t, n, "/api/embed", `{"model":"e","input":[`+strings.Repeat(text+",", 600)+text+`]}`)
				for range 3 {
					time.Sleep(5 * time.Second)
					if took := askQuestion(t, n); gib == 16 && took > quickResponse {
						t.Errorf("the question took %v, want at most %v", took, quickResponse)
					}
				}

				expect(t, 200, job.wait())
				if got := len(n.Engine.Loads()); got != wantLoads {
					t.Errorf("got %d loads, want %d as with Ollama alone", got, wantLoads)
				}
			})
		})
	}
}

// With Ollama alone, the job would end first, and the question's model would then stay.
func TestAPinnedModelReturnsAfterThePausedJobThatHasEvictedIt(t *testing.T) {
	t.Parallel()
	for _, entry := range []string{"a", "b"} {
		t.Run(entry, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				roomForOne := func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "m", Size: 1 << 30}, {Name: "chat", Size: 1 << 30}}
					s.Engine.MaxLoadedModels = 1
					s.Engine.LoadTime = time.Second
				}
				pc := c.Start(2, plainOllama, roomForOne, clustertest.Only("b", withoutModels))[0]
				c.Load("m", pc)
				wait := beginJob(t.Context(), t, c.Node(entry), "/api/chat", true)
				body := `{"model":"chat","prompt":"hello","stream":false,"keep_alive":-1,"options":{"num_predict":10}}`
				expect(t, 200, pc.Ask("POST", "/api/generate", body))
				wait()

				time.Sleep(time.Hour)
				if loaded := askDirectly(t, pc, "/api/ps", ""); !strings.Contains(loaded, `"chat:latest"`) {
					t.Errorf("an hour after the job, Ollama has %s, want the pinned model", loaded)
				}
			})
		})
	}
}

// The node believes in two slots, but the engine has one, and no gauges that would show it.
func TestJobsArePausedAgainAfterTheEngineHasLostASlot(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var hasOneSlot atomic.Bool
		slot := make(chan struct{}, 1)
		losesSlot := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
			generates := r.Method == http.MethodPost && r.URL.Path != "/api/show" && !bytes.Contains(body, []byte("_debug_render_only"))
			if hasOneSlot.Load() && generates {
				slot <- struct{}{}
				defer func() { <-slot }()
			}
			engine.ServeHTTP(w, r)
		})
		n := c.Start(1, plainOllama, oldOllama, losesSlot, func(s *clustertest.Setup) { s.Engine.Slots = 2 })[0]
		c.Load("m", n)
		for _, chat := range orderMany(t, n, "chat", 2, 100) {
			expect(t, 200, chat.wait())
		}
		hasOneSlot.Store(true)

		var took time.Duration
		for range 2 {
			wait := beginJob(t.Context(), t, n, "/api/chat", true)
			took = askQuestion(t, n)
			if longest := quickResponse + 3*time.Second; took > longest {
				t.Errorf("a question has taken %v, want at most %v", took, longest)
			}
			wait()
		}
		if took > quickResponse {
			t.Errorf("the second question has taken %v, want at most %v", took, quickResponse)
		}
	})
}
