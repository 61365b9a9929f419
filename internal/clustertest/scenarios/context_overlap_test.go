package scenarios

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// chatLasting returns a request whose response takes so many seconds on an engine with withFourSlots.
func chatLasting(seconds int) string {
	return fmt.Sprintf(`{"model":"m","messages":[{"role":"user","content":"Hello"}],"options":{"num_predict":%d}}`, seconds)
}

func withFourSlots(s *clustertest.Setup) {
	truncating(s)
	s.Engine.Slots = 4
	s.Engine.Length = 1000
	s.Engine.TokenGap = time.Second
}

// A log has far more tokens than its length suggests, so only the engine's node finds out that the window must grow.
var longPrompts = map[string]string{"prose": strings.Repeat("and ", 9000), "a log": strings.Repeat("1 ", 5000)}

func longPromptOf(text string) string {
	return fmt.Sprintf(`{"model":"m","messages":[{"role":"user","content":"%s"}],"options":{"num_predict":1}}`, text)
}

// forEachEntryNode runs a test on the engine's own node, and on another one. The model is loaded.
func forEachEntryNode(t *testing.T, test func(t *testing.T, entry, pc *clustertest.Node), setups ...clustertest.Option) {
	for index, name := range []string{"the engine's node", "another node"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, append(setups, withFourSlots, clustertest.Only("b", clustertest.Models("other")))...)
				expect(t, 200, nodes[index].Ask("POST", "/api/chat", chatLasting(1)))
				time.Sleep(news)
				test(t, nodes[index], nodes[0])
			})
		})
	}
}

func TestQuestionsGoOnWhileALargerWindowWaitsForAResponse(t *testing.T) {
	for name, text := range longPrompts {
		t.Run(name, func(t *testing.T) {
			forEachEntryNode(t, func(t *testing.T, entry, pc *clustertest.Node) {
				var clients sync.WaitGroup
				clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(120))) })
				time.Sleep(2 * time.Second)
				clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", longPromptOf(text))) })

				for range 10 {
					time.Sleep(8 * time.Second)
					if took := expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(1))).Took; took > 3*time.Second {
						t.Errorf("a question of one second has taken %v, want at most 3s", took)
					}
				}
				clients.Wait()
				if stats := pc.Engine.Stats(); stats.Loads != 2 || stats.Truncated != 0 {
					t.Errorf("got %d loads and %d truncations, want 2 and 0", stats.Loads, stats.Truncated)
				}
			})
		})
	}
}

func TestResponsesThatAlwaysOverlapDoNotStarveALargerWindow(t *testing.T) {
	forEachEntryNode(t, func(t *testing.T, entry, _ *clustertest.Node) {
		busy, stop := context.WithTimeout(t.Context(), 10*time.Minute)
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		for range 2 {
			clients.Go(func() {
				for busy.Err() == nil {
					entry.AskContext(busy, "POST", "/api/chat", chatLasting(20))
				}
			})
			time.Sleep(10 * time.Second)
		}

		took := expect(t, 200, entry.Ask("POST", "/api/chat", longPromptOf(longPrompts["prose"]))).Took
		if want := 90 * time.Second; took > want {
			t.Errorf("the long prompt has taken %v between responses of 20s, want at most %v", took, want)
		}
	})
}

func TestALargerWindowWhoseClientGivesUpNeverReachesOllama(t *testing.T) {
	var mu sync.Mutex
	var windows []int64
	noteWindows := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
		if tokens := gjson.GetBytes(body, "options.num_ctx").Int(); tokens > 4096 {
			mu.Lock()
			windows = append(windows, tokens)
			mu.Unlock()
		}
		engine.ServeHTTP(w, r)
	})

	forEachEntryNode(t, func(t *testing.T, entry, _ *clustertest.Node) {
		var chat sync.WaitGroup
		chat.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(120))) })
		time.Sleep(2 * time.Second)
		impatient, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		entry.AskContext(impatient, "POST", "/api/chat", longPromptOf(longPrompts["prose"]))
		chat.Wait()

		mu.Lock()
		defer mu.Unlock()
		if windows != nil {
			t.Errorf("Ollama was asked for the windows %v, want none", windows)
		}
	}, noteWindows)
}
