package scenarios

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// door is an address at which a machine's programs reach Ollama's API.
type door struct {
	t    *testing.T
	node *clustertest.Node
	url  string
}

// call returns the status and the body of a response, or else 0 and the error.
func (d door) call(method, path, body string) (int, string) {
	d.t.Helper()
	request, _ := http.NewRequest(method, d.url+path, strings.NewReader(body))
	response, err := d.node.HTTP().Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text)
}

// post sends a request for the model m.
func (d door) post(path, fields string) string {
	d.t.Helper()
	status, text := d.call("POST", path, `{"model":"m",`+fields+`}`)
	if status != http.StatusOK {
		d.t.Errorf("%s with %s: got status %d (%s), want 200", path, fields, status, text)
	}
	return text
}

func (d door) generate(fields string) string {
	d.t.Helper()
	return d.post("/api/generate", fields)
}

// wantPS lets the nodes settle, and checks for how long /api/ps says that its first model stays.
func (d door) wantPS(when, want string) {
	d.t.Helper()
	time.Sleep(8 * time.Second)
	status, list := d.call("GET", "/api/ps", "")
	if status != http.StatusOK {
		d.t.Fatalf("%s: got status %d (%s), want a list", when, status, list)
	}
	expiry := gjson.Get(list, "models.0.expires_at")
	left := time.Until(expiry.Time())

	got := fmt.Sprintf("%.0fm", left.Minutes())
	if !expiry.Exists() {
		got = "nothing"
	} else if left > 1000*time.Hour {
		got = "pinned"
	}
	if got != want {
		d.t.Errorf("%s: ps at %s of %s: got %s, want %s", when, d.url, d.node.Name, got, want)
	}
}

// takenPorts has a server with the model m, and a PC. Both nodes have taken over Ollama's port.
type takenPorts struct{ server, serverOllama, pc, pcOllama, pcCluster door }

func startTakenPorts(t *testing.T, c *clustertest.Cluster, pcModel string, options ...clustertest.Option) takenPorts {
	const port = "127.0.0.1:11400"
	takesPort := func(s *clustertest.Setup) { s.Config.API.OllamaListen = port }
	server := c.Add(append([]clustertest.Option{clustertest.Models("m"), takesPort}, options...)...)
	pc := c.Add(append([]clustertest.Option{clustertest.Models(pcModel), takesPort}, options...)...)
	c.AwaitSettled()
	return takenPorts{
		server:       door{t, server, "http://" + port},
		serverOllama: door{t, server, server.Config.Engine.URL},
		pc:           door{t, pc, "http://" + port},
		pcOllama:     door{t, pc, pc.Config.Engine.URL},
		pcCluster:    door{t, pc, pc.URL()},
	}
}

func TestNoRequestOnOllamasPortShortensAnotherMachinesPin(t *testing.T) {
	const messages = `"messages":[{"role":"user","content":"Hi"}]`
	requests := [][2]string{
		{"/api/generate", `"keep_alive":0`},
		{"/api/chat", `"keep_alive":"0s","unknown":1`},
		{"/api/generate", `"keep_alive":"1m"`},
		{"/api/generate", `"prompt":"Hi","keep_alive":0`},
		{"/api/chat", messages + `,"keep_alive":600`},
		{"/v1/chat/completions", messages + `,"keep_alive":0`},
		{"/api/embed", `"input":"Hi","keep_alive":0`},
		{"/api/embed", `"keep_alive":0`},
		{"/api/embed", `"input":["Hi","Ho"],"keep_alive":"1m"`},
		{"/api/generate", `"prompt":"Hi","options":{"num_ctx":8000}`},
		{"/api/generate", `"prompt":"Hi","options":{"num_ctx":9000},"keep_alive":0`},
	}
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other")
		for _, owner := range []door{h.server, h.serverOllama, h.pcCluster} {
			for keepAlive, want := range map[string]string{`-1`: "pinned", `"2h"`: "120m"} {
				for _, r := range requests {
					// The model is the PC's until a moment before its request.
					h.server.generate(`"keep_alive":0`)
					h.pc.generate(`"prompt":"Hi","keep_alive":"5m"`)
					owner.generate(`"keep_alive":` + keepAlive)
					h.pc.post(r[0], r[1])
					h.serverOllama.wantPS(fmt.Sprint("after a pin at ", owner.url, " and ", r), want)
				}
			}
		}

		h.pc.generate(`"keep_alive":0`)
		h.pc.wantPS("with the server's model loaded", "nothing")
		h.pcCluster.generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after a stop for the cluster", "nothing")
	})
}

func TestOllamasPortControlsAModelElsewhereThatOnlyItsClientsHaveUsed(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other")
		h.pc.generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after a stop of a model that is not loaded", "nothing")
		h.pc.generate(`"prompt":"Hi","keep_alive":0`)
		h.serverOllama.wantPS("after a prompt with keep_alive 0", "nothing")

		h.pc.generate(`"prompt":"Hi","keep_alive":-1`)
		h.pc.wantPS("after its pin", "pinned")
		h.server.node.Restart()
		h.pc.node.Restart()
		c.AwaitSettled()
		h.pc.wantPS("after restarts", "pinned")
		h.pc.generate(`"prompt":"Hi","keep_alive":"2m"`)
		h.pc.wantPS("after a shorter keep_alive", "2m")
		h.pc.generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after its stop", "nothing")

		for _, other := range []door{h.server, h.serverOllama} {
			h.pc.generate(`"prompt":"Hi"`)
			h.pc.wantPS("after its prompt", "5m")
			other.generate(`"prompt":"Hi"`)
			h.pc.wantPS("after another client's prompt", "5m")
			if got := h.pc.generate(`"keep_alive":0`); gjson.Get(got, "still_loaded.0").Str != h.server.node.Name {
				t.Errorf("stop of a shared model: got %s, want the server in still_loaded", got)
			}
			h.pc.wantPS("after a stop of a shared model", "nothing")
			h.serverOllama.wantPS("after a stop of a shared model", "5m")
			h.pc.generate(`"prompt":"Hi","keep_alive":"1h"`)
			h.serverOllama.wantPS("after a longer keep_alive", "60m")

			if got, _ := h.pc.call("POST", "/api/generate", `{"model":"m","prompt":"Hi","keep_alive":"soon"}`); got != 400 {
				t.Errorf("invalid keep_alive: got status %d, want 400", got)
			}
			h.pc.generate(`"prompt":"Hi"`)
			other.generate(`"keep_alive":0`)
			h.serverOllama.wantPS("after the owner's stop", "nothing")
		}

		if got, _ := h.pc.call("POST", "/api/generate", `{"model":"unknown","keep_alive":0}`); got != 404 {
			t.Errorf("stop of an unknown model: got status %d, want 404", got)
		}
	})
}

func TestOllamasPortListsASharedModelForAsLongAsOllamaAloneWould(t *testing.T) {
	const messages = `"messages":[{"role":"user","content":"Hi"}]`
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other")
		h.server.generate(`"prompt":"Hi","keep_alive":-1`)
		h.pc.post("/api/show", `"verbose":false`)
		h.pc.call("POST", "/api/generate", `{"model":"m","prompt":"Hi","keep_alive":"soon"}`)
		h.pcCluster.generate(`"prompt":"Hi"`)
		h.pc.wantPS("before this port has used the model", "nothing")

		for _, use := range []struct {
			before, path, fields string
			lasts                time.Duration
		}{
			{"", "/api/generate", `"keep_alive":"1m"`, time.Minute},
			{"", "/api/generate", `"prompt":"Hi"`, 5 * time.Minute},
			{"", "/api/embed", `"input":["Hi","Ho"],"keep_alive":"1m"`, time.Minute},
			{"", "/v1/messages", messages + `,"max_tokens":5,"keep_alive":"1h"`, 5 * time.Minute},
			{`"keep_alive":"2m"`, "/v1/chat/completions", messages, 2 * time.Minute},
			{`"keep_alive":-1`, "/api/chat", messages + `,"keep_alive":"1m"`, time.Minute},
		} {
			if use.before != "" {
				h.pc.generate(use.before)
				time.Sleep(time.Minute)
			}
			h.pc.post(use.path, use.fields)
			time.Sleep(use.lasts - 30*time.Second)
			h.pc.wantPS(fmt.Sprint("shortly before the end of ", use), "pinned")
			time.Sleep(30 * time.Second)
			h.pc.wantPS(fmt.Sprint("after the end of ", use), "nothing")
		}

		for _, unload := range []string{`"keep_alive":0`, `"prompt":"Hi","keep_alive":0`} {
			h.pc.generate(`"keep_alive":-1`)
			h.pc.wantPS("after its pin", "pinned")
			h.pc.generate(unload)
			h.pc.wantPS("after "+unload, "nothing")
			h.serverOllama.wantPS("after "+unload, "pinned")
		}

		h.pc.generate(`"keep_alive":-1`)
		h.server.generate(`"keep_alive":0`)
		h.pc.wantPS("after the owner's stop", "nothing")
	})
}

func TestAShorterKeepAliveOnOllamasPortReachesThisMachinesOllama(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "m")
		h.serverOllama.generate(`"keep_alive":-1`)
		for fields, want := range map[string]string{
			`"keep_alive":0`:                  "nothing",
			`"prompt":"Hi","keep_alive":0`:    "nothing",
			`"prompt":"Hi","keep_alive":"2m"`: "2m",
		} {
			// With this window, a prompt needs a reload on the PC, so the scheduler prefers the server.
			h.pcOllama.generate(`"keep_alive":-1,"options":{"num_ctx":1024}`)
			h.pc.wantPS("after a direct pin", "pinned")
			h.pc.generate(fields)
			h.pcOllama.wantPS(fields, want)
			h.serverOllama.wantPS(fields, "pinned")
		}
	})
}

func TestOllamasPortSparesAPinWhoseResponseIsStillRunning(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other", func(s *clustertest.Setup) { s.Engine.TokenGap = 100 * time.Millisecond })
		for _, fields := range []string{`"keep_alive":"1h"`, `"options":{"num_ctx":8000}`} {
			h.server.generate(`"keep_alive":"5m"`)
			go h.server.generate(`"prompt":"Hi","keep_alive":-1`)
			time.Sleep(time.Second)
			h.pc.generate(`"prompt":"Hi",` + fields)
			h.serverOllama.wantPS(fields, "pinned")
		}
	})
}

func TestOllamasPortLeavesAnotherMachinesPreloadAlone(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other")
		h.pc.generate(`"keep_alive":-1`)
		h.server.node.Config.Models.Preload = []string{"m"}
		h.server.node.Restart()
		c.AwaitSettled()

		h.pc.generate(`"keep_alive":0`)
		h.pc.generate(`"prompt":"Hi","keep_alive":0`)
		if h.server.node.Engine.LoadedAs("m") == "" {
			t.Error("after keep_alive 0: got no loaded model, want the preloaded one")
		}
		h.pc.wantPS("after its stop of the preloaded model", "nothing")
	})
}
