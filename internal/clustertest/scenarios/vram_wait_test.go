package scenarios

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAWaitForAnotherModelsResponseIsQueueTime(t *testing.T) {
	const loadTime = 4 * time.Second
	for _, tc := range []struct {
		name          string
		gib           int64
		entry         int
		path          string
		patience      time.Duration
		isAnnounced   bool
		queued, loads time.Duration
	}{
		{name: "on the entry node", gib: 8, path: "/api/chat", isAnnounced: true, queued: 20 * time.Second, loads: loadTime},
		{name: "on another node", gib: 8, entry: 1, path: "/api/chat", isAnnounced: true, queued: 20 * time.Second, loads: loadTime},
		{name: "on OpenAI's route", gib: 8, path: "/v1/chat/completions", isAnnounced: true, queued: 20 * time.Second, loads: -1},
		{name: "the client gives up", gib: 8, entry: 1, path: "/api/chat", patience: 10 * time.Second, isAnnounced: true, queued: 10 * time.Second},
		{name: "both models fit", gib: 16, path: "/api/chat", loads: loadTime},
	} {
		t.Run(tc.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				twoModels := func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "first", Size: 5 << 30}, {Name: "second", Size: 5 << 30}}
					s.Engine.Context = 4096 // the first model would otherwise fill any GPU
					s.Engine.LoadTime = loadTime
					s.Engine.TokenGap = 100 * time.Millisecond
				}
				nodes := c.Start(tc.entry+1, plainOllama, clustertest.GPU(tc.gib), twoModels, clustertest.Only("b", withoutModels))
				entry := nodes[tc.entry]
				c.Load("first", nodes[0])
				ask := func(ctx context.Context, n *clustertest.Node, path, model string, tokens int) {
					const format = `{"model":%q,"stream":false,"max_tokens":%d,"options":{"num_predict":%[2]d},"messages":[{"role":"user","content":"x"}]}`
					n.AskContext(ctx, "POST", path, fmt.Sprintf(format, model, tokens), "X-Request-Id", model)
				}
				question := func() api.Request {
					for _, r := range getAsOwner[api.Requests](t, entry, "/api/v1/requests").Requests {
						if r.ID == "second" {
							return r
						}
					}
					return api.Request{}
				}

				// The first response ends 20 s after the question has arrived.
				go ask(t.Context(), nodes[0], "/api/chat", "first", 250)
				time.Sleep(5 * time.Second)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if tc.patience > 0 {
					time.AfterFunc(tc.patience, cancel)
				}
				go ask(ctx, entry, tc.path, "second", 200)

				time.Sleep(8 * time.Second)
				r := question()
				hasWaited := time.Duration(r.Waited) > 7*time.Second
				if r.State != api.RequestRunning || r.WaitingForVRAM != tc.isAnnounced || hasWaited != tc.isAnnounced {
					t.Errorf("after 8 s, got %+v, want it running, and waiting for VRAM: %t", r, tc.isAnnounced)
				}
				time.Sleep(14 * time.Second)
				if r := question(); r.WaitingForVRAM {
					t.Errorf("after the other response, got %+v, want no wait for VRAM", r)
				}

				time.Sleep(time.Minute)
				entries := getAsOwner[api.History](t, entry, "/api/v1/history?model=second").Entries
				if len(entries) != 1 {
					t.Fatalf("the history has %+v, want one entry", entries)
				}
				isNear := func(ms int64, want time.Duration) bool {
					return (time.Duration(ms)*time.Millisecond - want).Abs() < time.Second
				}
				e := entries[0]
				if !isNear(e.QueueMS, tc.queued) {
					t.Errorf("got %d ms in the queue, want %v", e.QueueMS, tc.queued)
				}
				if tc.loads >= 0 && !isNear(e.LoadMS, tc.loads) {
					t.Errorf("got %d ms of loading, want %v", e.LoadMS, tc.loads)
				}
			})
		})
	}
}
