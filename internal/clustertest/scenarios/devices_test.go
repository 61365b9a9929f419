package scenarios

import (
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// These tests are about devices without an API key. The port of the node a is open to them, and has the model story. The node b is closed,
// and has the model diary.

const openPort = "11400"

type openHouse struct {
	house
	diary string // its digest
}

func withOpenPort(t *testing.T, test func(h openHouse), options ...clustertest.Option) {
	usual := func(s *clustertest.Setup) { s.Config.Models.Replicas = 2 }
	open := clustertest.Only("a", func(s *clustertest.Setup) { s.Config.API.OllamaListen = "0.0.0.0:" + openPort })
	takesNoCopies := clustertest.Only("c", func(s *clustertest.Setup) { s.Config.Models.Manual = true })
	inHouse(t, func(plain house) {
		h := openHouse{house: plain}
		h.add(h.a, "story", 1)
		h.diary = h.add(h.b, "diary", 2)
		test(h)
	}, append([]clustertest.Option{usual, open, takesNoCopies}, options...)...)
}

// add puts a model straight into a node's Ollama, and returns its digest.
func (h openHouse) add(n *clustertest.Node, name string, seed uint64) string {
	h.Helper()
	digest, err := enginetest.WriteModel(n.Config.Engine.ModelsDir, name, 64<<10, seed)
	if err != nil {
		h.Fatal(err)
	}
	time.Sleep(idleNews)
	return digest
}

// device sends a request from another machine to the open port.
func (h openHouse) device(method, path, body string, header ...string) clustertest.Response {
	h.Helper()
	outside, _ := url.Parse(h.a.URLFromOutside())
	request, _ := http.NewRequest(method, "http://"+net.JoinHostPort(outside.Hostname(), openPort)+path, strings.NewReader(body))
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	request.Host = request.Header.Get("Host")

	response, err := h.c.HTTP().Do(request)
	if err != nil {
		h.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return clustertest.Response{Status: response.StatusCode, Header: response.Header, Body: string(text)}
}

// openOllama makes the Ollama of a seem to listen on the network, and waits until its node has noticed.
func (h openHouse) openOllama() (closeAgain func()) {
	defer time.Sleep(3 * time.Minute)
	return h.cluster.Serve(h.a.Host, net.JoinHostPort(h.a.Host.IP().String(), "11434"), http.NotFoundHandler())
}

func promptOf(model string) string { return `{"model":"` + model + `","prompt":"Hi","stream":false}` }

func (h openHouse) asOwner(n *clustertest.Node, method, path, body string) clustertest.Response {
	return n.Ask(method, path, body, "Authorization", "Bearer "+n.Secret())
}

func (h openHouse) acceptFailover() {
	h.Helper()
	expect(h.T, 200, h.asOwner(h.b, "POST", "/api/v1/failover", `{"copies":{"diary":"a","story":"b"}}`))
	h.cluster.Await("both models have a copy", func() bool { return digestOn(h.a, "diary") != "" && digestOn(h.b, "story") != "" })
	time.Sleep(5 * time.Second)
}

// wantDiaryHidden tries every way to the model that a device has.
func (h openHouse) wantDiaryHidden() {
	h.Helper()
	expect(h.T, 200, h.onPort(h.a, "POST", "/api/generate", promptOf("diary")))
	for _, path := range []string{"/api/tags", "/v1/models", "/api/ps"} {
		if got := expect(h.T, 200, h.device("GET", path, "")).Body; strings.Contains(got, "diary") || strings.Contains(got, "private") {
			h.Errorf("%s has the model: %s", path, got)
		}
	}

	for _, name := range []string{"diary", "Diary:latest", "diary:local", "registry.ollama.ai/library/diary", "http:///library/diary", h.diary[:12], "private"} {
		model := `{"model":"` + name + `"`
		for _, tc := range []struct{ method, path, body string }{
			{"POST", "/api/show", model + `}`},
			{"POST", "/api/show", `{"name":"` + name + `"}`},
			{"GET", "/v1/models/" + name, ""},
			{"POST", "/api/generate", promptOf(name)},
			{"POST", "/api/generate", model + `,"model":"story","prompt":"Hi"}`},
			{"POST", "/api/generate", model + `,"keep_alive":0}`},
			{"POST", "/api/embed", model + `,"input":"Hi"}`},
			{"POST", "/v1/chat/completions", model + `,"messages":[{"role":"user","content":"Hi"}]}`},
			{"POST", "/v1/messages", model + `,"max_tokens":5,"messages":[{"role":"user","content":"Hi"}]}`},
			{"POST", "/api/copy", `{"source":"` + name + `","destination":"taken"}`},
			{"POST", "/api/create", `{"model":"taken","from":"` + name + `","stream":false}`},
			{"POST", "/api/pull", model + `,"stream":false}`},
			{"POST", "/api/push", model + `,"stream":false}`},
			{"DELETE", "/api/delete", model + `}`},
		} {
			got := h.device(tc.method, tc.path, tc.body)
			namesHolder := strings.Contains(got.Body, " on b") || got.Header.Get("X-Ollamamax-Node") == "b"
			if got.Status < 400 || namesHolder {
				h.Errorf("%s %s: got status %d and %s, want an error as for an unknown model", tc.path, tc.body, got.Status, got.Body)
			}
		}
	}

	if digestOn(h.a, "taken")+digestOn(h.b, "taken") != "" {
		h.Error("the device has copied the model")
	}
	if got := expect(h.T, 200, h.onPort(h.a, "GET", "/api/ps", "")).Body; !strings.Contains(got, "diary") {
		h.Errorf("the device has unloaded the model: %s", got)
	}
	expect(h.T, 200, h.device("POST", "/api/generate", promptOf("story")))
}

func TestADeviceGetsNothingOfAnotherMachine(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		h.wantDiaryHidden()
		if got := expect(h.T, 200, h.device("POST", "/api/generate", promptOf("either"))); got.Header.Get("X-Ollamamax-Node") != "a" {
			h.Errorf("the alias was served by %q, want its next model on a", got.Header.Get("X-Ollamamax-Node"))
		}

		// A copy on the open machine is still the other one's model.
		h.acceptFailover()
		h.wantDiaryHidden()
		h.powerOff(h.b)
		h.wantDiaryHidden()

		// That also holds while the node knows the other machine only from its files, and its own Ollama starts.
		h.a.Restart()
		if got := h.device("GET", "/api/tags", "").Body; strings.Contains(got, "diary") || !strings.Contains(got, "story") {
			h.Errorf("after a restart, got %s, want only story", got)
		}
		expect(h.T, 404, h.device("POST", "/api/show", `{"model":"diary"}`))
		expect(h.T, 200, h.device("POST", "/api/generate", promptOf("story")))
	}, withAliases(map[string][]string{"private": {"diary"}, "either": {"diary", "story"}}))
}

func TestHeadersOnlyCountAgainstACallerOfTheOpenPort(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		for _, header := range [][]string{{"Host", "localhost"}, {"X-Forwarded-For", "127.0.0.1"}, {"X-Ollamamax-Port-Caller", "127.0.0.1:1 HTTP/1.1 loopback"}} {
			got := expect(h.T, 404, h.device("POST", "/api/generate", promptOf("diary"), header...))
			if unknown := h.device("POST", "/api/generate", promptOf("other")).Body; got.Body != strings.Replace(unknown, "other", "diary", 1) {
				h.Errorf("got %s, want the same as for an unknown model: %s", got.Body, unknown)
			}
		}

		proxied, _ := http.NewRequest("POST", "http://"+housePort+"/api/generate", strings.NewReader(promptOf("diary")))
		proxied.Header.Set("X-Forwarded-For", "192.0.2.7")
		response, err := h.a.HTTP().Do(proxied)
		if err != nil {
			h.Fatal(err)
		}
		defer response.Body.Close()
		if text, _ := io.ReadAll(response.Body); response.StatusCode != 404 || !strings.Contains(string(text), cluster.ShareCommand) {
			h.Errorf("through a local proxy, got status %d and %s, want 404 and the setting", response.StatusCode, text)
		}
	})
}

func TestOnlyItsOwnerSharesAMachinesModelsWithDevices(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		const share = `{"name":"models.share","value":"true"}`
		expect(h.T, 204, h.asOwner(h.a, "PATCH", "/api/v1/config", share))
		expect(h.T, 403, h.b.Ask("PATCH", "/api/v1/config", share, h.newKey("operator")...))
		time.Sleep(3 * time.Second)
		expect(h.T, 404, h.device("POST", "/api/generate", promptOf("diary")))
		if got := h.asOwner(h.b, "GET", "/api/v1/doctor", "").Body; !strings.Contains(got, "of other machines here: diary:latest") {
			h.Errorf("doctor says %s, want the hidden model", got)
		}

		expect(h.T, 204, h.asOwner(h.b, "PATCH", "/api/v1/config", share))
		time.Sleep(3 * time.Second)
		expect(h.T, 200, h.device("POST", "/api/generate", promptOf("diary")))

		expect(h.T, 204, h.asOwner(h.b, "PATCH", "/api/v1/config", `{"name":"models.share","value":"false"}`))
		time.Sleep(3 * time.Second)
		expect(h.T, 404, h.device("POST", "/api/generate", promptOf("diary")))
	})
}

func TestADevicesRequestForTheOpenMachinesModelFailsOver(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		h.add(h.a, "same", 3)
		h.add(h.b, "same", 3)
		h.add(h.a, "twin", 4)
		h.add(h.b, "twin", 5)
		h.acceptFailover()

		// The cluster's name would stand for either version, but a device sees only one.
		for range 3 {
			got := expect(h.T, 200, h.device("POST", "/api/generate", promptOf("twin"), "Host", "ollamamax.local"))
			if node := got.Header.Get("X-Ollamamax-Node"); node != "a" {
				h.Errorf("twin was served by %s, want a", node)
			}
		}

		h.a.StopEngine()
		for model, want := range map[string]int{"story": 200, "same": 200, "twin": 502} {
			if got := h.device("POST", "/api/generate", promptOf(model)); got.Status != want {
				h.Errorf("%s: got status %d and %s, want %d", model, got.Status, got.Body, want)
			}
		}
	})
}

func TestADeviceUsesTheClustersModelsButCannotDeleteThemEverywhere(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		expect(h.T, 202, h.asOwner(h.b, "POST", "/api/v1/models/big/download", `{"nodes":["b"]}`))
		h.cluster.Await("b has the model", func() bool { return digestOn(h.b, "big") != "" })
		time.Sleep(5 * time.Second)
		expect(h.T, 200, h.device("POST", "/api/generate", promptOf("big")))

		atCluster := []string{"Host", "ollamamax.local"}
		expect(h.T, 403, h.device("DELETE", "/api/delete", `{"model":"big"}`, atCluster...))
		expect(h.T, 403, h.device("POST", "/api/copy", `{"source":"story","destination":"big"}`, atCluster...))
		expect(h.T, 403, h.device("POST", "/api/create", `{"model":"big","from":"story"}`, atCluster...))
		expect(h.T, 200, h.device("POST", "/api/pull", `{"model":"big","stream":false}`, atCluster...))
	})
}

func TestACreatedModelGoesToAnOpenMachineOnlyIfItsOwnerAgrees(t *testing.T) {
	listensItself := clustertest.Only("a", func(s *clustertest.Setup) { s.Config.API.OllamaListen = "" })
	for warning, option := range map[string]clustertest.Option{
		"port 11434 of a is open": func(*clustertest.Setup) {},
		"the Ollama of a is open": listensItself,
	} {
		t.Run(warning, func(t *testing.T) {
			withOpenPort(t, func(h openHouse) {
				if h.a.Config.API.OllamaListen == "" {
					defer h.openOllama()()
				}
				offer := expect(h.T, 200, h.b.Ask("GET", "/api/v1/failover", "")).Body
				if got := gjson.Get(offer, "warnings").Array(); len(got) != 1 || !strings.Contains(got[0].Str, warning) {
					h.Errorf("the offer warns %v, want only %q", got, warning)
				}

				expect(h.T, 200, h.onPort(h.b, "POST", "/api/create", `{"model":"notes","from":"diary","system":"mine","stream":false}`))
				time.Sleep(time.Hour)
				if digestOn(h.a, "notes") != "" {
					h.Error("the model was copied to the open machine")
				}

				expect(h.T, 204, h.asOwner(h.b, "PATCH", "/api/v1/config", `{"name":"models.share","value":"true"}`))
				h.cluster.AwaitWithin(time.Hour, "the shared model has a copy", func() bool { return digestOn(h.a, "notes") != "" })
			}, option)
		})
	}
}

func TestAMachineThatOpensLaterLosesTheCopiesThatNobodyHasAskedFor(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		expect(h.T, 200, h.onPort(h.b, "POST", "/api/create", `{"model":"notes","from":"diary","system":"mine","stream":false}`))
		h.cluster.Await("the model has a copy", func() bool { return digestOn(h.a, "notes") != "" })
		h.acceptFailover()

		defer h.openOllama()()
		time.Sleep(time.Hour)
		if digestOn(h.a, "notes") != "" || digestOn(h.b, "notes") == "" || digestOn(h.a, "diary") == "" {
			h.Errorf("got notes %q on a and %q on b, and diary %q on a, want only the original and the agreed copy",
				digestOn(h.a, "notes"), digestOn(h.b, "notes"), digestOn(h.a, "diary"))
		}
	}, clustertest.Only("a", func(s *clustertest.Setup) { s.Config.API.OllamaListen = housePort }))
}

func TestACopyStaysHiddenFromDevicesWhenItBecomesAnOriginal(t *testing.T) {
	for name, event := range map[string]func(openHouse){
		"its source deletes it": func(h openHouse) {
			expect(h.T, 200, h.onPort(h.a, "POST", "/api/generate", promptOf("diary")))
			time.Sleep(idleNews)
			expect(h.T, 200, h.onPort(h.b, "DELETE", "/api/delete", `{"model":"diary"}`))
		},
		"its source leaves":       func(h openHouse) { expect(h.T, 204, h.asOwner(h.b, "POST", "/api/v1/cluster/leave?force", "")) },
		"the open machine leaves": func(h openHouse) { expect(h.T, 204, h.asOwner(h.a, "POST", "/api/v1/cluster/leave?force", "")) },
	} {
		t.Run(name, func(t *testing.T) {
			withOpenPort(t, func(h openHouse) {
				h.acceptFailover()
				event(h)
				expect(h.T, 404, h.device("POST", "/api/show", `{"model":"diary"}`))
				time.Sleep(idleNews)
				h.a.Restart()
				time.Sleep(idleNews)
				h.wantDiaryHidden()

				// What the machine's own user makes of it is that user's.
				expect(h.T, 200, h.onPort(h.a, "POST", "/api/create", `{"model":"diary","from":"diary","system":"mine","stream":false}`))
				expect(h.T, 200, h.device("POST", "/api/generate", promptOf("diary")))
			})
		})
	}
}

func TestADeviceGetsAPublicModelThatTheOpenMachineUses(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		expect(h.T, 200, h.onPort(h.b, "POST", "/api/pull", `{"model":"big","stream":false}`))
		h.cluster.Await("the model has a copy", func() bool { return digestOn(h.a, "big") != "" })
		time.Sleep(idleNews)
		expect(h.T, 404, h.device("POST", "/api/generate", promptOf("big")))

		expect(h.T, 200, h.onPort(h.a, "POST", "/api/generate", promptOf("big")))
		time.Sleep(idleNews)
		expect(h.T, 200, h.device("POST", "/api/generate", promptOf("big")))

		// A model that was created a moment ago is found too.
		if _, err := enginetest.WriteModel(h.a.Config.Engine.ModelsDir, "fresh", 64<<10, 6); err != nil {
			h.Fatal(err)
		}
		expect(h.T, 200, h.device("GET", "/v1/models/fresh", ""))
	})
}

func TestADevicePinsNoModelOnAnotherMachine(t *testing.T) {
	withOpenPort(t, func(h openHouse) {
		h.acceptFailover()
		h.a.StopEngine()
		expect(h.T, 200, h.device("POST", "/api/generate", `{"model":"story","prompt":"Hi","stream":false,"keep_alive":-1}`))
		time.Sleep(time.Hour)
		if loaded := h.b.Sees("b").Loaded; len(loaded) > 0 {
			h.Errorf("after an hour, b has %s loaded, want nothing", loaded[0].Name)
		}
	})
}
