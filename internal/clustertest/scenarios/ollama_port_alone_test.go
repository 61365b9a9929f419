package scenarios

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

const portPrompt = `{"model":"m","prompt":"Hi"}`

// portRequests are what clients and monitors send all day: a method, a path and a body.
var portRequests = [][3]string{
	{"POST", "/api/generate", portPrompt},
	{"POST", "/api/show", `{"model":"m"}`},
	{"GET", "/", ""},
	{"GET", "/api/version", ""},
	{"GET", "/api/tags", ""},
	{"GET", "/api/ps", ""},
	{"GET", "/v1/models", ""},
}

// withoutOllama stands for no response to a GET, and status 502 for other requests.
const withoutOllama = 0

// wantAll sends the portRequests at once, and checks that each ends with the status, at most a second after the wait.
func (d door) wantAll(when string, status int, wait time.Duration) {
	var running sync.WaitGroup
	began := time.Now()
	for _, r := range portRequests {
		running.Go(func() {
			status := status
			if status == withoutOllama && r[0] != "GET" {
				status = 502
			}
			got, text := d.call(r[0], r[1], r[2])
			if took := time.Since(began); got != status || took < wait || took > wait+time.Second {
				d.t.Errorf("%s, %s: got status %d after %v (%.200s), want %d after %v", when, r[1], got, took, text, status, wait)
			}
		})
	}
	running.Wait()
}

func (d door) reserve(c *clustertest.Cluster) {
	d.t.Helper()
	if _, err := d.node.API().Do(d.t.Context(), "POST", "/api/v1/nodes/"+d.node.Name+"/reserve", map[string]string{"for": "3h"}); err != nil {
		d.t.Fatal(err)
	}
	c.Await("the node is reserved", func() bool { return d.node.View().SelfNode().Unavailable != "" })
}

func addWithPort(t *testing.T, c *clustertest.Cluster, option clustertest.Option) door {
	const port = "127.0.0.1:11400"
	n := c.Add(option, func(s *clustertest.Setup) { s.Config.API.OllamaListen = port })

	// The node opens that port in a goroutine of its own.
	synctest.Wait()
	return door{t, n, "http://" + port}
}

func slowTokens(s *clustertest.Setup) { s.Engine.TokenGap = 50 * time.Millisecond }

func TestOllamasPortFailsAndWaitsAsItsOnlyOllamaDoes(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		// Ollama accepts connections while it looks for GPUs, and responds afterwards.
		var readyAt atomic.Int64
		pc := addWithPort(t, c, func(s *clustertest.Setup) {
			s.WrapEngine = func(engine http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					time.Sleep(time.Until(time.Unix(0, readyAt.Load())))
					engine.ServeHTTP(w, r)
				})
			}
		})
		pc.wantAll("at the node's start", 200, 0)

		meanwhile := map[string]func(){"restart": func() {}, "stop": func() { time.Sleep(time.Minute) }, "boot": pc.node.Restart}
		for event, happen := range meanwhile {
			for _, discovery := range []time.Duration{0, 12 * time.Second} {
				pc.node.StopEngine()
				happen()
				pc.wantAll("during a "+event, withoutOllama, 0)

				readyAt.Store(time.Now().Add(discovery).UnixNano())
				pc.node.StartEngine()
				pc.wantAll("after a "+event, 200, discovery)
			}
		}
	})
}

func TestOllamasPortFailsOverWhileItCanAndThenFailsAtOnce(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "m", slowTokens)
		h.pcOllama.generate(`"prompt":"Hi"`)
		time.AfterFunc(time.Second, h.pc.node.StopEngine)
		if text := h.pc.generate(`"prompt":"Hi"`); !strings.Contains(text, `"done":true`) {
			t.Errorf("beside another node: got %s, want a complete response", text)
		}
		for _, r := range portRequests {
			if status, text := h.pc.call(r[0], r[1], r[2]); status != 200 {
				t.Errorf("%s beside another node: got status %d (%s), want 200", r[1], status, text)
			}
		}

		// `ollama run` pulls a model only after this status.
		if status, text := h.pc.call("POST", "/api/show", `{"model":"new"}`); status != 404 {
			t.Errorf("an unknown model beside another node: got status %d (%s), want 404", status, text)
		}

		// Some of these requests are streaming when the last Ollama stops, and the others are queued.
		time.AfterFunc(time.Second, h.server.node.StopEngine)
		began := time.Now()
		var running sync.WaitGroup
		var refused atomic.Int64
		for range 8 {
			running.Go(func() {
				status, text := h.server.call("POST", "/api/generate", portPrompt)
				if strings.Contains(text, `"response"`) {
					return
				}
				refused.Add(1)
				if took := time.Since(began); status != 502 || took > 2*time.Second {
					t.Errorf("without output: got status %d after %v, want 502 within 2s", status, took)
				}
			})
		}
		running.Wait()
		if refused.Load() == 0 {
			t.Error("got output for every request, want some to be queued")
		}
	})
}

func TestAResponseOnOllamasPortSurvivesARestartOfItsOnlyOllama(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := addWithPort(t, c, slowTokens)
		for _, outage := range []time.Duration{3 * time.Second, pc.node.Config.Gateway.Resume.Wait - 3*time.Second} {
			pc.generate(`"prompt":"Hi"`)
			time.AfterFunc(time.Second, pc.node.StopEngine)
			time.AfterFunc(time.Second+outage, pc.node.StartEngine)
			if text := pc.generate(`"prompt":"Hi"`); !strings.Contains(text, `"done":true`) {
				t.Errorf("after an outage of %v: got %s, want a complete response", outage, text)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestAReservedPCEmbedsItsOwnersBatchWhenTheOtherNodeVanishes(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "m")
		h.pc.reserve(c)
		batch := `"input":[` + strings.Repeat(`"some words",`, 99) + `"the end"]`
		h.pc.post("/api/embed", batch)
		h.pcOllama.wantPS("while the other node serves", "nothing")

		h.server.node.Isolate()
		began := time.Now()
		h.pc.post("/api/embed", batch)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("got the vectors after %v, want them within 10s", took)
		}
	})
}

func TestAReservedPCComesAfterEveryModelOfAnAlias(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		alias := func(s *clustertest.Setup) { s.Config.Schedule.Aliases = map[string][]string{"chat": {"big", "m"}} }
		h := startTakenPorts(t, c, "big", alias)
		wantModel := func(when, want string) {
			_, text := h.pc.call("POST", "/api/generate", `{"model":"chat","prompt":"Hi"}`)
			if !strings.Contains(text, `"model":"`+want+`"`) {
				t.Errorf("%s: got %.200s, want a response of %s", when, text, want)
			}
		}

		wantModel("before the reservation", "big")
		h.pc.reserve(c)
		wantModel("while the other node serves", "m")
		h.server.node.StopEngine()
		wantModel("without the other node", "big")
	})
}

func TestAReservedPCServesItsOwnerWhenTheOtherNodeVanishes(t *testing.T) {
	for name, tc := range map[string]struct {
		fields string
		after  time.Duration
	}{
		"before a prompt": {`"prompt":"Hi"`, 0},
		"before a load":   {`"prompt":""`, 0},
		"in mid-stream":   {`"prompt":"Hi"`, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				h := startTakenPorts(t, c, "m", slowTokens)
				h.pc.reserve(c)
				h.pc.generate(`"prompt":"Hi"`)
				h.pcOllama.wantPS("while the other node serves", "nothing")

				time.AfterFunc(tc.after, h.server.node.Isolate)
				time.Sleep(time.Millisecond)
				began := time.Now()
				text := h.pc.generate(tc.fields)
				if took := time.Since(began); !strings.Contains(text, `"done":true`) || took > 20*time.Second {
					t.Errorf("got %s after %v, want a complete response within 20s", text, took)
				}
				time.Sleep(time.Minute)
				h.pcOllama.wantPS("a minute after the owner's request", "4m")
				if status, _ := h.pcCluster.call("POST", "/api/generate", portPrompt); status != 503 {
					t.Errorf("on the cluster's port: got status %d, want 503", status)
				}
			})
		})
	}
}

func TestAReservedPCKeepsItsOwnModelAndLongPrompts(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		ownVersion := func(s *clustertest.Setup) { s.Engine.Models[0].Digest = strings.Repeat(s.Config.Node.Name, 64) }
		h := startTakenPorts(t, c, "m", ownVersion, clustertest.GPU(24))
		h.pc.reserve(c)

		h.pc.generate(`"prompt":"` + strings.Repeat("word ", 6000) + `"`)
		h.serverOllama.wantPS("after the owner's prompt", "nothing")
		if loaded := h.pc.node.View().SelfNode().Loaded; len(loaded) != 1 || loaded[0].ContextLength < 6000 {
			t.Errorf("got the loaded models %+v, want one with room for 6000 tokens", loaded)
		}
	})
}

func TestErrorsAboutALostNodeDoNotQuoteLibp2p(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other", slowTokens)
		time.AfterFunc(time.Second, h.server.node.Kill)
		if text, want := h.pc.generate(`"prompt":"Hi"`), "connection reset)"; !strings.Contains(text, want) {
			t.Errorf("in mid-stream: got %s, want %q in it", text, want)
		}

		h.server.node.Start()
		c.AwaitSettled()
		h.server.node.Isolate()
		if _, text := h.pc.call("POST", "/api/generate", portPrompt); strings.Contains(text, "dial") {
			t.Errorf("before the response: got %s, want no dial error", text)
		}
	})
}

func TestOllamasPortPassesNoRequestAroundInACircle(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := addWithPort(t, c, slowTokens)
		pc.node.StopEngine()
		port, _ := url.Parse(pc.url)
		back := httputil.NewSingleHostReverseProxy(port)
		back.Transport = pc.node.HTTP().Transport
		defer c.Serve(pc.node.Host, strings.TrimPrefix(pc.node.Config.Engine.URL, "http://"), back)()

		pc.wantAll("with an engine that leads back to the port", 502, 0)
	})
}
