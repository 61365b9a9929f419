package clustertest

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestCallersOnOllamasPortUseTheClusterButCannotHarmIt(t *testing.T) {
	RunShort(t, func(t *testing.T, c *Cluster) {
		const port = "127.0.0.1:11400"
		provider := c.Provider(enginetest.Config{Models: []enginetest.Model{{Name: "paid"}}})
		pc := c.Add(Models("mine"), func(s *Setup) {
			s.Config.API.OllamaListen = port
			s.Config.Engines = []engine.Other{{Name: "provider", URL: provider.URL, Fallback: true, DailyTokens: 1e9}}
		})
		c.Add(Models("theirs"))
		var servedBy string
		send := func(method, url, model string) int {
			request, _ := http.NewRequest(method, url, strings.NewReader(`{"model":"`+model+`","prompt":"Hi","stream":false}`))
			request.Header.Set("Authorization", "Bearer "+pc.Secret())
			request.Header.Set("X-Fallback", "yes")
			response, err := pc.HTTP().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			if text, _ := io.ReadAll(response.Body); strings.Contains(string(text), "API key") {
				t.Errorf("%s of %s: got %s, want no API key to be blamed", url, model, text)
			}
			servedBy = response.Header.Get("X-Ollamamax-Node")
			return response.StatusCode
		}
		for _, model := range []string{"paid", "theirs"} {
			c.Await("the node's own port serves "+model, func() bool { return send("POST", pc.URL()+"/api/generate", model) == 200 })
		}

		if _, err := pc.API().Do(t.Context(), "POST", "/api/v1/nodes/"+pc.Name+"/reserve", map[string]string{"for": "3h"}); err != nil {
			t.Fatal(err)
		}
		c.Await("the node is reserved", func() bool { return pc.View().SelfNode().Unavailable != "" })
		for path, model := range map[string]string{"/api/push": "theirs", "/api/generate": "large:cloud"} {
			send("POST", "http://"+port+path, model)
			if servedBy != pc.Name {
				t.Errorf("%s of %s: got the account of node %q, want that of %s", path, model, servedBy, pc.Name)
			}
		}
		for _, r := range []struct {
			method, path, model string
			want                int
		}{
			{"POST", "/api/generate", "paid", 404},
			{"POST", "/v1/messages/count_tokens", "large:cloud", 404},
			{"POST", "/api/v1/tokens", "", 404},
			{"DELETE", "/api/delete", "theirs", 409},
			{"POST", "/api/generate", "theirs", 200},
			{"POST", "/api/show", "mine", 200},
			{"POST", "/api/generate", "mine", 200},
		} {
			if got := send(r.method, "http://"+port+r.path, r.model); got != r.want {
				t.Errorf("%s of %q: got status %d, want %d", r.path, r.model, got, r.want)
			}
		}
	})
}
