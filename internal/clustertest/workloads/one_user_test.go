package workloads

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// withSystemPrompt puts the same system prompt before all prompts.
func (d *draw) withSystemPrompt(tokens int) *draw {
	for _, s := range d.sessions {
		for _, q := range s.requests {
			prompt := []cluster.Prefix{{Digest: 0x123456789abcdef, Bytes: tokens * bytesPerToken}}
			for _, p := range q.prompt {
				p.Bytes += tokens * bytesPerToken
				prompt = append(prompt, p)
			}
			q.prompt = prompt
		}
	}
	return d
}

func TestOneUserDoesNotGetStuckOnASlowerNode(t *testing.T) {
	testenv.Tier(t, "long")
	questions := clients{count: 1, requests: 100, pause: 10}
	chat := func(requests, turns int, pause float64) clients {
		return clients{count: 1, requests: requests, turns: turns, pause: pause, promptTokens: 200}
	}
	sideModel := fixedDraw(2, gpus(3, 1)).
		add(clients{count: 1, requests: 30, pause: 10}).add(clients{count: 1, requests: 30, pause: 10, model: 1, begin: 0.1})
	sideModel.machines[0].memory, sideModel.machines[1].memory = 24e9, 24e9
	small := &sideModel.models[0]
	small.size, small.gap, small.prefill, small.load = 1e9, small.gap/8, small.prefill/8, 2
	twoEntries := fixedDraw(2, gpus(8, 1)).add(clients{count: 1, requests: 200, pause: 2})
	for i := range twoEntries.machines { // both models fit, but without a GPU nothing shows that
		twoEntries.machines[i].memory = 24e9
		twoEntries.machines[i].gpu = false
	}
	for i, q := range twoEntries.sessions[0].requests {
		q.model = &twoEntries.models[i%2]
		q.gateway = i % 2
	}
	afterAGame := fixedDraw(1, gpus(2, 1, 3)).add(clients{count: 3, requests: 3, promptTokens: 600}).during(event{slow, 1, 0, 100}).
		add(clients{count: 1, requests: 100, begin: 100, pause: 5}).add(clients{count: 1, requests: 20, begin: 1500, pause: 5})
	for _, q := range afterAGame.sessions[4].requests {
		q.gateway = 2
	}
	for _, tc := range []struct {
		name    string
		fastest int
		most    float64 // times the mean response time of that machine alone, undisturbed
		draw    *draw
	}{
		{"the slower node has cached the system prompt first", 1, 1.1, fixedDraw(1, gpus(2, 1)).add(questions).withSystemPrompt(10_000)},
		{
			"the faster node has lost the system prompt in a reboot", 0, 1.12,
			fixedDraw(1, gpus(1, 2)).add(questions).withSystemPrompt(10_000).during(event{off, 0, 100, 130}),
		},
		{
			"two chats share a system prompt", 0, 1.1,
			fixedDraw(1, gpus(1, 4)).add(chat(30, 30, 20)).add(chat(30, 5, 15)).withSystemPrompt(20_000),
		},
		{
			"single documents come beside a chat", 0, 1,
			fixedDraw(1, gpus(1, 1.5)).add(chat(20, 20, 60)).add(clients{count: 1, requests: 150, pause: 0.5, promptTokens: 4000}),
		},
		{"each node was first measured with another model", 1, 1.1, sideModel},
		{"each entry node has only heard of the other model's speed", 1, 1.1, twoEntries},
		{"another entry node first heard of a speed during a game", 1, 1.035, afterAGame},
	} {
		alone := *tc.draw
		alone.machines, alone.events = alone.machines[tc.fastest:][:1], nil
		t.Run(tc.name, func(t *testing.T) {
			wantRatio(t, playSchedulers(t, tc.draw).mean, leastConnections(t, &alone), tc.most)
		})
	}
}
