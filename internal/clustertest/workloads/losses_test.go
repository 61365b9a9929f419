package workloads

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestEverydaySituationsDoNotLoseToLeastConnections(t *testing.T) {
	testenv.Tier(t, "long")
	warmUp := clients{count: 4, requests: 4}
	withSlots := func(slots int, machines []machine) []machine {
		for i := range machines {
			machines[i].slots = slots
		}
		return machines
	}
	slowDisk := gpu(1)
	slowDisk.disk = 4
	for _, tc := range []struct {
		name string
		draw *draw
		most float64 // times the mean response time behind a proxy that knows the slots
	}{
		{"a faster node has lost its model", fixedDraw(1, []machine{gpu(4), slowDisk}).
			add(warmUp).during(event{off, 1, 200, 210}).add(clients{count: 1, requests: 100, begin: 220}), 0.8},
		{"the fastest node was slow at first", fixedDraw(1, gpus(2.5, 1)).
			add(warmUp).during(event{slow, 1, 0, 150}).add(clients{count: 1, requests: 300, begin: 150}), 0.9},
		{"hundreds of requests wait beside slower nodes", fixedDraw(1, withSlots(8, gpus(1, 8, 8, 8, 8))).
			add(clients{count: 200, requests: 14}), 1.1},
		{"a slow node idles beside one with four slots", fixedDraw(1, append(withSlots(4, gpus(1)), gpu(15))).
			add(clients{count: 2, requests: 1}).add(clients{count: 4, requests: 20, begin: 100}), 0.7},
		{"the model of a finished job is still loaded", fixedDraw(2, gpus(1, 1)).
			add(warmUp).add(clients{count: 2, requests: 40, model: 1, begin: 60}).add(clients{count: 2, requests: 40, begin: 270}), 1.1},
		{"the owner uses the faster node directly", fixedDraw(1, gpus(1.2, 1)).
			add(warmUp).during(event{owner, 1, 60, 1000}).add(clients{count: 1, requests: 100, begin: 60, pause: 0.5}), 1},
	} {
		inEachFormat(t, tc.name, tc.draw, func(t *testing.T) {
			wantRatio(t, playSchedulers(t, tc.draw).mean, behindProxy(t, tc.draw, true), tc.most)
		})
	}
}

// arrive adds single requests at random times for half an hour, so many a second. They enter through the gateways in turn.
func (d *draw) arrive(rate float64, gateways int) *draw {
	r := newDice(1, 4)
	for at := 0.0; at < 1800; at += r.ExpFloat64() / rate {
		model := min(r.IntN(len(d.models)), r.IntN(len(d.models)))
		d.add(clients{count: 1, requests: 1, begin: at, model: model, promptTokens: r.between(100, 4000)})
		d.sessions[len(d.sessions)-1].requests[0].gateway = len(d.sessions) % gateways
	}
	return d
}

func TestFiveGatewaysDoNotUndoEachOthersLoads(t *testing.T) {
	testenv.Tier(t, "long")
	d := fixedDraw(2, gpus(0.3, 0.25, 0.38, 0.33, 0.33)).arrive(2.9, 5)
	d.models[0].load, d.models[1].load = 0.5, 0.5
	if loads := playSchedulers(t, d).loads; loads > len(d.sessions)*3/10 {
		t.Errorf("%d requests caused %d loads", len(d.sessions), loads)
	}
}

func TestAnAgentKeepsItsModelBetweenTwoTurns(t *testing.T) {
	agent := clients{count: 1, requests: 60, turns: 60, pause: 8, promptTokens: 600}
	others := clients{count: 5, requests: 30, model: 1, begin: 60}
	d := fixedDraw(2, gpus(1, 1)).add(agent).add(others)
	if loads := playSchedulers(t, d).loads; loads > 10 {
		t.Errorf("two models on two nodes were loaded %d times", loads)
	}
}
