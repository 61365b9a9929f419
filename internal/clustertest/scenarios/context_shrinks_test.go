package scenarios

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// A question evicts the job's model, and a game leaves it a smaller window. The closed template has the node render the prompt and
// continue it on Ollama's own API, which truncates even if the client's route would not.
func TestAPausedJobIsNeverTruncatedSilentlyOnAnyRoute(t *testing.T) {
	t.Parallel()
	for _, route := range []string{"/api/chat", "/v1/chat/completions", "/v1/messages"} {
		for entry, name := range []string{"its own node", "another node"} {
			t.Run(route+" through "+name, func(t *testing.T) {
				clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) { shrinkPausedJob(t, c, route, entry) })
			})
		}
	}
}

// startWithRoomForOneModel starts a node whose GPU gives the model m 38,400 tokens, and a node without models.
func startWithRoomForOneModel(c *clustertest.Cluster, slots int) []*clustertest.Node {
	nodes := c.Start(2, clustertest.GPU(8), func(s *clustertest.Setup) {
		s.Engine.Slots, s.Engine.MaxLoadedModels = slots, 1
		s.Engine.TokenGap, s.Engine.LoadTime = 100*time.Millisecond, 2*time.Second
		s.Engine.ClosesAssistant = true
		s.Engine.Models = []enginetest.Model{{Name: "m", Size: 2 << 30}, {Name: "other"}}
		if s.Index > 0 {
			s.Engine.Models = nil
		}
	})
	time.Sleep(10 * time.Second)
	return nodes
}

func namesTruncation(r clustertest.Response) bool {
	return r.Header.Get("X-Ollamamax-Cut") != "" || r.Trailer.Get("X-Ollamamax-Cut") != ""
}

func shrinkPausedJob(t *testing.T, c *clustertest.Cluster, route string, entry int) {
	nodes := startWithRoomForOneModel(c, 1)
	gpu := nodes[0].Engine
	time.AfterFunc(30*time.Second, func() {
		gpu.TakeVRAM(3 << 30)
		nodes[entry].Ask("POST", "/api/generate", `{"model":"other","prompt":"hello","options":{"num_predict":10}}`)
	})
	turn := fmt.Sprintf(`{"role":"user","content":"%s"},{"role":"assistant","content":"Go on."},`, strings.Repeat(" the", 1000))
	messages := strings.Repeat(turn, 25) + `{"role":"user","content":"Go on."}`
	body := `{"model":"m","stream":true,"max_tokens":600,"options":{"num_predict":600},"messages":[` + messages + `]}`
	r := nodes[entry].Ask("POST", route, body, "X-Priority", "low")

	if loads := gpu.Loads(); len(loads) < 3 || loads[len(loads)-1].Context >= 25_000 {
		t.Fatalf("got the loads %+v, want the job's model to come back with a window that is too small", loads)
	}
	if !namesTruncation(r) && !cluster.SaysTooLong(r.Body) {
		t.Errorf("the response ends with %s, want a reported truncation or a refusal", r.Body[max(0, len(r.Body)-300):])
	}
}

// The prompt surely fits the loaded window. But it waits in Ollama behind another model, and a game leaves it a smaller one.
func TestAPromptThatWaitsForAReloadIsNotTruncatedSilently(t *testing.T) {
	t.Parallel()
	for _, route := range []string{"/api/generate", "/v1/completions"} {
		t.Run(route, func(t *testing.T) {
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				n := startWithRoomForOneModel(c, 0)[0]
				var others sync.WaitGroup
				defer others.Wait()
				others.Go(func() { n.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","options":{"num_predict":100}}`) })
				time.Sleep(5 * time.Second)
				others.Go(func() { n.Ask("POST", "/api/generate", `{"model":"other","prompt":"a","options":{"num_predict":5}}`) })
				time.Sleep(2 * time.Second)

				n.Engine.TakeVRAM(4 << 30)
				r := n.Ask("POST", route, `{"model":"m","stream":false,"prompt":"`+strings.Repeat(" the", 8000)+`"}`)
				if truncated := n.Engine.Stats().Truncated; truncated != 1 || !namesTruncation(r) {
					t.Errorf("%d prompts were truncated, and the headers are %v; want one, and X-Ollamamax-Cut", truncated, r.Header)
				}
			})
		})
	}
}
