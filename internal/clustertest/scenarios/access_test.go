package scenarios

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestARateLimitHoldsOnEveryEntryNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const refusal = `"message":"this API key of batch has reached the rate limit of 600/m`
		nodes := c.Start(3, tokenGap(time.Millisecond))
		created := expect(t, 201, nodes[0].Ask("POST", "/api/v1/keys", `{"user":"batch","limits":["600/m"]}`))
		key := "Bearer " + gjson.Get(created.Body, "key").Str
		ends := time.Now().Add(8 * time.Second)
		passed := make([]int, len(nodes))
		var asking sync.WaitGroup
		for i, n := range nodes {
			asking.Go(func() {
				for time.Now().Before(ends) {
					r := n.Ask("POST", "/v1/chat/completions", anyRoute, "Authorization", key)
					explained := retryAfter(r) > 0 && r.Header.Get("X-RateLimit-Limit") == "600" && strings.Contains(r.Body, refusal)
					switch {
					case r.Status == 200 && time.Now().After(ends): // it had to wait
					case r.Status == 200:
						passed[i]++
					case r.Status == 429 && explained:
						time.Sleep(50 * time.Millisecond)
					default:
						t.Errorf("%v: %v", r, r.Header)
						return
					}
				}
			})
		}
		asking.Wait()
		// The limit allows 80, and 10 at once. Three nodes that did not tell each other what they let through would allow 270.
		sum := passed[0] + passed[1] + passed[2]
		if sum < 87 || sum > 93 || slices.Max(passed)-slices.Min(passed) > 3 {
			t.Errorf("%d passed: %v", sum, passed)
		}
	})
}

func TestForeignPagesAndHostsAreRefused(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1)[0]
		for _, tc := range []struct {
			name, path string
			header     []string
			want       int
		}{
			{"foreign host, a route that only the engine may know", "/api/new", []string{"Host", "evil.example"}, 403},
			{"null origin", "/api/tags", []string{"Origin", "null"}, 403},
			{"foreign host", "/api/tags", []string{"Host", "evil.example"}, 403},
			{"foreign host, operators' API", "/api/v1/nodes", []string{"Host", "evil.example:11435", "Authorization", ""}, 403},
			{"foreign host, operators' API, with a key", "/api/v1/nodes", []string{"Host", "ai.example"}, 200},
			{"local origin", "/api/tags", []string{"Origin", "http://localhost:3000"}, 200},
			{"desktop program", "/api/tags", []string{"Origin", "app://obsidian.md"}, 200},
			{"local name", "/api/tags", []string{"Host", "box.local"}, 200},
			{"local name, operators' API, with a key", "/api/v1/nodes", []string{"Host", "box.local"}, 200},
			{"local name, operators' API, in a browser", "/api/v1/nodes", []string{"Host", "box.local", "User-Agent", "Mozilla/5.0", "Authorization", ""}, 403},
			{"local name, operators' API, in a browser with a key", "/api/v1/nodes", []string{"Host", "box.local", "User-Agent", "Mozilla/5.0"}, 200},
		} {
			if r := n.Ask("GET", tc.path, "", tc.header...); r.Status != tc.want {
				t.Errorf("%s: %v, want %d", tc.name, r, tc.want)
			}
		}
		r := n.Ask("OPTIONS", "/api/chat", "", "Origin", "http://localhost:3000",
			"Access-Control-Request-Method", "POST", "Access-Control-Request-Headers", "content-type")
		if r.Status != 204 || r.Header.Get("Access-Control-Allow-Origin") != "http://localhost:3000" {
			t.Errorf("preflight: %v %v", r, r.Header)
		}
	})
}
