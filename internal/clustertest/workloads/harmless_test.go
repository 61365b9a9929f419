package workloads

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// No node is better than the first one, so the cluster can only add to that node's response times.
func TestMoreNodesCostOneUserAtMostTwoPercent(t *testing.T) {
	testenv.Tier(t, "long")
	cpu := machine{generate: 10, prefill: 40, disk: 1, slots: 1, memory: 64e9}
	questions := clients{count: 1, requests: 300, pause: 10}
	documents := clients{count: 1, requests: 300, pause: 10, promptTokens: 20_000}
	chats := clients{count: 1, requests: 300, pause: 10, promptTokens: 1000, turns: 10}
	for _, tc := range []struct {
		name     string
		machines []machine
		load     float64
		user     clients
	}{
		{"equal nodes", gpus(1, 1, 1), 10, questions},
		{"equal nodes and slow loads", gpus(1, 1, 1), 40, questions},
		{"equal nodes and chats", gpus(1, 1, 1), 40, chats},
		{"slower GPUs", gpus(1, 3, 5), 10, questions},
		{"slower GPUs and long prompts", gpus(1, 3, 5), 40, documents},
		{"CPUs and long prompts", []machine{gpu(1), cpu, cpu}, 40, documents},
		{"ten equal nodes", slices.Repeat(gpus(1), 10), 40, questions},
		{"ten different nodes", gpus(1, 2, 2, 3, 3, 4, 4, 5, 5, 8), 10, questions},
	} {
		d := fixedDraw(1, tc.machines).add(tc.user)
		d.models[0].load = tc.load
		alone := *d
		alone.machines = d.machines[:1]
		inEachFormat(t, tc.name, d, func(t *testing.T) {
			wantRatio(t, playSchedulers(t, d).mean, leastConnections(t, &alone), 1.02)
		})
	}
}

func TestARareModelDoesNotStarveBesideABatchJob(t *testing.T) {
	testenv.Tier(t, "long")
	for name, machines := range map[string][]machine{"one node": gpus(1), "three nodes": gpus(1, 1, 3)} {
		d := fixedDraw(2, machines).add(clients{count: 10, requests: 40}).add(clients{count: 1, requests: 3, model: 1, begin: 60, pause: 60})
		t.Run(name, func(t *testing.T) {
			playTapped(t, d, func(s *schedulers) {
				s.tap = func(r *cluster.Claim, _ *cluster.Lease) {
					if waited := time.Since(r.Since); waited > 2*time.Minute {
						t.Errorf("a request for %s has waited for %v", r.Model, waited)
					}
				}
			})
		})
	}
}
