package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// timedEngines generate 50 tokens a second on a, and 25 on b.
func timedEngines(s *clustertest.Setup) {
	s.Engine.Prefill, s.Engine.TokenGap, s.Engine.Truncates = 500, time.Duration(s.Index+1)*20*time.Millisecond, true
}

// wantCheck runs a self-test that must succeed, and requires a check such as "a prompt passed".
func wantCheck(t *testing.T, n *clustertest.Node, line, want string) {
	t.Helper()
	var report api.Selftest
	output := command(t, n, line+" --json", 0)
	if err := json.Unmarshal([]byte(output), &report); err != nil {
		t.Fatal(err, output)
	}

	var got []string
	for _, check := range report.Checks {
		got = append(got, cmp.Or(check.Node, "cluster")+" "+check.Name+" "+check.Result)
	}
	if !slices.Contains(got, want) {
		t.Errorf("%s: got %q, want %q", line, got, want)
	}
}

func TestSelftestMeasuresEachNodeTeachesAllSchedulersAndUnloads(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		registry := c.Registry()
		if _, err := registry.Add("double", make([]byte, 200_000), []byte("{}")); err != nil {
			t.Fatal(err)
		}
		nodes := c.Start(2, timedEngines, func(s *clustertest.Setup) {
			s.Engine.Models[0].Size, s.Config.Models.Mirror = 100_000, registry.URL
			s.Machine = machinetest.Mac().System()
		})
		var report api.Selftest
		output := command(t, nodes[0], "selftest --json", 0)
		if err := json.Unmarshal([]byte(output), &report); err != nil || report.Passed != 10 {
			t.Fatal(err, output)
		}
		want := map[string]float64{"a": 50, "b": 25}
		near := func(got, want float64) bool { return math.Abs(got/want-1) < 0.1 }
		for _, check := range report.Checks {
			if check.Name == "speed" && !(near(check.Generation, want[check.Node]) && near(check.Prefill, 500)) {
				t.Errorf("%+v", check)
			}
		}
		time.Sleep(news)
		for _, n := range nodes {
			if loaded := n.Sees(n.Name).Loaded; len(loaded) > 0 || n.Engine.Stats().Loads != 1 {
				t.Errorf("%s has %d models loaded after %d loads", n.Name, len(loaded), n.Engine.Stats().Loads)
			}
			var plan cluster.Explanation
			asked := map[string]any{"model": "m", "prompt": "x"}
			if err := n.API().Call(t.Context(), "POST", "/api/v1/schedule/explain?path=/api/generate", asked, &plan); err != nil {
				t.Fatal(err)
			}
			writes := map[string]time.Duration{}
			for _, candidate := range plan.Candidates {
				writes[candidate.Node], _ = time.ParseDuration(candidate.Write)
			}
			if !near(writes["b"].Seconds(), 2*writes["a"].Seconds()) {
				t.Errorf("%s expects %v", n.Name, writes)
			}
		}
		var fit api.Fit
		if err := nodes[1].API().Get(t.Context(), "/api/v1/models/double/fit", &fit); err != nil || len(fit.Nodes) != 2 || !fit.Generates {
			t.Fatal(fit, err)
		}
		for _, f := range fit.Nodes {
			if half := want[f.Node] / 2; f.Speed == nil || f.Speed.Low > half || f.Speed.High < half || f.Speed.High > 2*half {
				t.Errorf("%s (%s): %+v, want about %v", f.Node, f.Why, f.Speed, half)
			}
		}
	})
}

func TestSelftestLeavesPinnedModelsAndBusyNodesAlone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, timedEngines, clustertest.Models("m", "pinned"), func(s *clustertest.Setup) {
			s.Engine.MaxLoadedModels, s.Engine.Models[0].Size, s.Engine.Models[1].Size = 1, 100_000, 200_000
		})[0]
		wantStatus(t, a.Ask("POST", "/api/generate", `{"model":"pinned","keep_alive":-1,"options":{"num_ctx":2048}}`), 200)
		tr.run(a, "selftest m", 0)
		tr.run(a, "selftest", 0)
		time.Sleep(10 * time.Minute)
		if len(a.Sees("a").Loaded) != 1 || a.Engine.Stats().Loads != 1 {
			t.Errorf("the pinned model has not stayed: %+v", a.Engine.Stats())
		}
		a.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultSlow, Delay: time.Second / 2})
		done := make(chan clustertest.Response)
		go func() { done <- a.Ask("POST", "/api/generate", `{"model":"pinned","prompt":"x","keep_alive":"1h"}`) }()
		time.Sleep(news)
		tr.grep(a, "selftest", 0, "^a +prompt")
		wantStatus(t, <-done, 200)
		tr.grep(a, "selftest m", 0, "^a +prompt") // it is no longer pinned, but has just been used
	})
}

func TestSelftestGivesARemedyForEachFailureAndSkipsASleeper(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(4, timedEngines, func(s *clustertest.Setup) { s.Engine.MaxContextOnGPU, s.Config.Sleep.Wake = 1024, s.Index == 3 })
		nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500})
		nodes[2].PowerOff()
		nodes[3].PowerOff()
		time.Sleep(time.Minute)
		tr.mask(`\([ab] to [ab]\)`, "(NODE to NODE)") // both directions of the link take equally long
		tr.run(nodes[0], "selftest", 1)
	})
}

func TestSelftestFailsForANodeThatGeneratesGarbage(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, timedEngines)
		nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultRepeat})
		newTranscript(t).grep(nodes[0], "selftest", 1, "^[ab] +prompt")
	})
}

func TestSelftestFailsIfAResponseCannotMove(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, timedEngines)
		var last api.SelftestRecord
		err := nodes[0].API().Stream(t.Context(), http.MethodPost, "/api/v1/selftest", nil, func(line []byte) error {
			if strings.Contains(string(line), "cluster: failover") {
				nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500})
			}
			return json.Unmarshal(line, &last)
		})
		const failover = 11
		if err != nil || last.Report.Failed != 1 || last.Report.Checks[failover].Result != api.CheckFailed {
			t.Fatalf("%v %+v", err, last.Report)
		}
	})
}

func TestAnInterruptedSelftestUnloadsItsModelUnlessAClientHasUsedIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, timedEngines)[0]
		for clients := range 2 {
			ctx, cancel := context.WithCancel(t.Context())
			go a.AskContext(ctx, "POST", "/api/v1/selftest", "{}", "Authorization", "Bearer "+a.Secret())
			time.Sleep(time.Second / 2)
			tr.run(a, "selftest", 1)
			if clients > 0 {
				wantStatus(t, a.Generate("m", "x"), 200)
			}
			cancel()
			time.Sleep(news)
			if loaded := len(a.Sees("a").Loaded); loaded != clients {
				t.Errorf("with %d clients, %d models stay loaded", clients, loaded)
			}
		}
	})
}

func TestSelftestSaysWhatToDoWithoutASuitableModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, func(s *clustertest.Setup) { s.Engine.Models[0].Embedding = true })[0]
		tr.run(a, "selftest", 1)
		tr.run(a, "selftest m", 1)
		tr.run(a, "selftest absent", 1)
		tr.run(a, "selftest one two", 2)
	})
}

func TestSelftestsFailoverKeepsEachModelsKeepAlive(t *testing.T) {
	for keepAlive, atTheEnd := range map[string]int{`-1`: 1, `"10m"`: 0} {
		scenario := func(t *testing.T, c *clustertest.Cluster) {
			var engines []http.Handler
			nodes := c.Start(2, timedEngines, func(s *clustertest.Setup) {
				s.WrapEngine = func(engine http.Handler) http.Handler {
					engines = append(engines, engine)
					return engine
				}
			})
			for _, engine := range engines {
				body := strings.NewReader(`{"model":"m","options":{"num_ctx":2048},"keep_alive":` + keepAlive + `}`)
				engine.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "http://localhost/api/generate", body))
			}
			wantCheck(t, nodes[0], "selftest", "cluster failover passed")
			for _, want := range []int{1, atTheEnd} {
				time.Sleep(6 * time.Minute)
				for _, n := range nodes {
					if got, loads := len(n.Sees(n.Name).Loaded), n.Engine.Stats().Loads; got != want || loads != 1 {
						t.Errorf("keep_alive %s: %s has %d models after %d loads, want %d", keepAlive, n.Name, got, loads, want)
					}
				}
			}
		}
		t.Run(keepAlive, func(t *testing.T) { simulate(t, scenario) })
	}
}

func TestSelftestLoadsNoVariantOfALoadedModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, timedEngines, clustertest.Models("m", "variant", "other"), func(s *clustertest.Setup) {
			s.Engine.Models[0].Size, s.Engine.Models[1].Size, s.Engine.Models[2].Size = 100_000, 100_050, 200_000
		})[0]
		wantStatus(t, a.Generate("variant", "x"), 200)
		time.Sleep(2 * time.Minute)
		tr.grep(a, "selftest other", 0, "^a +prompt")
		tr.grep(a, "selftest", 0, "^a +prompt")
	})
}

func TestSelftestPromptsAHostedServiceOnlyWithANamedModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var prompts atomic.Int32
		a := c.Start(1, func(s *clustertest.Setup) {
			s.Engine.Kind = enginetest.KindOpenAI
			s.WrapEngine = func(engine http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch r.URL.Path {
					case "/v1/models":
						fmt.Fprint(w, `{"data":[{"id":"m","canonical_slug":"m","top_provider":{}}]}`) // OpenRouter's fields
						return
					case "/v1/chat/completions":
						prompts.Add(1)
					}
					engine.ServeHTTP(w, r)
				})
			}
		})[0]
		prompts.Store(0)
		newTranscript(t).grep(a, "selftest", 0, "^a +prompt")
		if prompts.Load() > 0 {
			t.Errorf("the service got %d prompts", prompts.Load())
		}
		wantCheck(t, a, "selftest m", "a prompt passed")
	})
}

func TestSelftestSaysThatASlowEngineMayHaveOtherClients(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, func(s *clustertest.Setup) { s.Engine.TokenGap = 6 * time.Second })[0]
		wantParts(t, newTranscript(t).grep(a, "selftest", 1, "^a +prompt"), "5m")
	})
}

func TestSelftestCountsEachPromptOnceAndIsNotTimedWithItsRateLimit(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(2, timedEngines)[0]
		key := regexp.MustCompile(`omx_\w+`).FindString(command(t, a, "key create --name ann --role operator --limit 5/m", 0))
		for range 5 { // from now on, each prompt waits up to 12 s
			wantStatus(t, a.Ask("POST", "/api/generate", `{"model":"absent","prompt":"x"}`, "Authorization", "Bearer "+key), 404)
		}
		output := newTranscript(t).grep(a, "selftest --token "+key, 0, "^(a +prompt|cluster +failover)")
		timeToFirstToken := regexp.MustCompile(`(?m)^a +prompt .*?([\d.]+[mµ]?s)\b`).FindStringSubmatch(output)
		if timeToFirstToken == nil {
			t.Fatalf("the prompt check has no duration:\n%s", output)
		}
		if took, err := time.ParseDuration(timeToFirstToken[1]); err != nil || took > time.Second {
			t.Errorf("the wait counts as the engine's time:\n%s", output)
		}
		var list api.UsageList
		if err := a.API().Get(t.Context(), "/api/v1/usage", &list); err != nil || len(list.Usage) != 1 {
			t.Fatal(list, err)
		}
		if u := list.Usage[0]; u.User != "ann" || u.Requests != 7 || u.PromptTokens == 0 || u.OutputTokens == 0 {
			t.Errorf("want three prompts for each node, and one for the failover: %+v", u)
		}
	})
}

func TestSelftestStopsAtAQuotaAndStillUnloads(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, timedEngines)[0]
		key := regexp.MustCompile(`omx_\w+`).FindString(command(t, a, "key create --name ann --role operator --limit 2/d", 0))
		tr.run(a, "selftest --token "+key, 1)
		tr.run(a, "selftest --token "+key, 1)
		time.Sleep(news)
		if loaded, loads := len(a.Sees("a").Loaded), a.Engine.Stats().Loads; loaded > 0 || loads != 1 {
			t.Errorf("%d models are loaded after %d loads", loaded, loads)
		}
	})
}

func TestSelftestWithoutAKeyCountsAgainstItsAddress(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, timedEngines, func(s *clustertest.Setup) {
			s.Config.Access.Limits.Address = []cluster.Limit{{Of: cluster.LimitedRequests, Count: 3, Per: cluster.PerDay}}
		})[0]
		wantStatus(t, a.Ask("POST", "/api/v1/selftest", "{}", "Authorization", ""), 200, `"report"`)
		wantStatus(t, a.Generate("m", "x"), 429)
	})
}

func TestAnInterruptedSelftestPrintsItsFinishedChecks(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, timedEngines, func(s *clustertest.Setup) { s.Engine.Prefill = 10 })[0]
		for _, flag := range []string{"--json=false", "--json"} {
			ctx, cancel := context.WithCancel(context.WithValue(t.Context(), networkKey{}, a.Host))
			time.AfterFunc(10*time.Second, cancel) // during the speed check
			var out, stderr strings.Builder
			program := root()
			program.SetArgs([]string{"selftest", flag, "--api", a.URL(), "--token", a.Secret()})
			program.SetOut(&out)
			program.SetErr(&stderr)
			if status := execute(ctx, program); status != 1 {
				t.Errorf("%s: status %d: %s", flag, status, &stderr)
			}
			tr.add("# selftest "+flag+", interrupted", out.String()+stderr.String())
			time.Sleep(time.Minute)
		}
	})
}
