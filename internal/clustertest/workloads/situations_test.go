package workloads

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// gpu returns a machine that takes so many times as long as the best one. It has one slot, and memory for one model of fixedDraw.
func gpu(slower float64) machine {
	return machine{generate: slower, prefill: slower, disk: 1, slots: 1, memory: 12e9, gpu: true}
}

func gpus(slower ...float64) (machines []machine) {
	for _, s := range slower {
		machines = append(machines, gpu(s))
	}
	return machines
}

// fixedDraw returns a draw without sessions. The best machine loads a model in 10 s, and generates a response in about 4 s.
func fixedDraw(models int, machines []machine) *draw {
	d := &draw{machines: machines, crowding: 0.2}
	for i := range models {
		d.models = append(d.models, model{name: fmt.Sprintf("m%d:latest", i), size: 8e9, gap: 0.02, prefill: 0.0005, load: 10})
	}
	return d
}

// clients describes sessions that are alike.
type clients struct {
	count, requests, model int
	begin, pause           float64
	promptTokens           float64 // of each new message; at least 100
	turns                  int     // of a chat; 0 means unrelated prompts
}

func (d *draw) add(c clients) *draw {
	for i := range c.count {
		r := newDice(uint64(len(d.sessions)), 3)
		s := session{begins: c.begin + float64(i)*0.0007} // so that the order of arrival is fixed
		var history []cluster.Prefix
		for turn := range c.requests {
			if turn%max(c.turns, 1) == 0 {
				history = nil
			}
			q := &request{model: &d.models[c.model], pause: c.pause, output: int(r.between(150, 250)), caller: fmt.Sprint("user", c.model)}
			q.prompt = extend(r, history, max(c.promptTokens, 100))
			history, s.requests = extend(r, q.prompt, float64(q.output)), append(s.requests, q)
		}
		d.sessions = append(d.sessions, s)
	}
	return d
}

func (d *draw) during(events ...event) *draw {
	d.events = append(d.events, events...)
	return d
}

// inEachFormat runs a test with reported times, with only a stream's timing, and with only the total time.
func inEachFormat(t *testing.T, name string, d *draw, test func(*testing.T)) {
	for _, format := range []string{"ollama", "v1", "v1 without streaming"} {
		d.openAI, d.whole = format != "ollama", format == "v1 without streaming"
		t.Run(name+"/"+format, test)
	}
}

func leastConnections(t *testing.T, d *draw) float64 { return behindProxy(t, d, false) }

// behindProxy returns the mean response time with least connections.
func behindProxy(t *testing.T, d *draw, capped bool) (mean float64) {
	synctest.Test(t, func(*testing.T) {
		p := newProxy(newEngines(d))
		p.capped = capped
		mean = d.play(p.engines, p).mean
	})
	return mean
}

func wantRatio(t *testing.T, ours, theirs, most float64) {
	t.Helper()
	t.Logf("responses take %.1f s against %.1f s: %.3f times as long", ours, theirs, ours/theirs)
	if !(ours/theirs <= most) {
		t.Errorf("want at most %v", most)
	}
}

// playTapped lets a test prepare the schedulers, for example to see and change their leases.
func playTapped(t *testing.T, d *draw, prepare func(*schedulers)) (mean float64) {
	synctest.Test(t, func(t *testing.T) {
		engines := newEngines(d)
		s := newSchedulers(t, d, engines)
		prepare(s)
		mean = d.play(engines, s).mean
	})
	return mean
}
