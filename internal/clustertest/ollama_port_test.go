package clustertest

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestCallersOnOllamasPortUseTheClusterButCannotHarmIt(t *testing.T) {
	Run(t, func(t *testing.T, c *Cluster) {
		const port = "127.0.0.1:11400"
		provider := c.Provider(enginetest.Config{Models: []enginetest.Model{{Name: "paid"}}})
		pc := c.Add(func(s *Setup) {
			s.Config.API.OllamaListen = port
			s.Config.Engines = []engine.Other{{Name: "provider", URL: provider.URL, Fallback: true, DailyTokens: 1e9}}
		})
		c.Add(Models("theirs"))
		send := func(method, url, model string) int {
			request, _ := http.NewRequest(method, url, strings.NewReader(`{"model":"`+model+`","prompt":"Hi","stream":false}`))
			request.Header.Set("Authorization", "Bearer "+pc.Secret())
			request.Header.Set("X-Fallback", "yes")
			response, err := pc.HTTP().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			return response.StatusCode
		}
		for _, model := range []string{"paid", "theirs"} {
			c.Await("the node's own port serves "+model, func() bool { return send("POST", pc.URL()+"/api/generate", model) == 200 })
		}

		for _, r := range []struct {
			method, path, model string
			want                int
		}{
			{"POST", "/api/generate", "paid", 404},
			{"POST", "/api/v1/tokens", "", 404},
			{"DELETE", "/api/delete", "theirs", 409},
			{"POST", "/api/generate", "theirs", 200},
		} {
			if got := send(r.method, "http://"+port+r.path, r.model); got != r.want {
				t.Errorf("%s of %q: got status %d, want %d", r.path, r.model, got, r.want)
			}
		}
	})
}
