//go:build linux

// Command bench compares OllamaMax with ollama-herd, nginx, HAProxy and Caddy, all in front of the same fake engines, and writes
// bench/README.md and docs/reference/benchmarks.md. `make bench` builds what it needs and runs it.
//
// Each round measures every gateway, in a rotating order, so that other load on the machine affects all of them alike. The library vegeta
// sends the requests. Start reading at measure.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	vegeta "github.com/tsenart/vegeta/v12/lib"
)

// workload describes the clients and engines of one measurement. Each client sends its next request as soon as it has the response.
type workload struct {
	name    string
	clients int
	tokens  int
	prompt  int // tokens of a random prompt; 0 means a fixed, short one
	stream  bool
	models  []string   // requested in turn
	engines [][]string // arguments of each fake engine
	window  time.Duration
	// choice marks workloads that measure how well a gateway chooses the engine. Their engines only sleep, so all
	// gateways are measured at the same time.
	choice bool
	// fastest is the index of the fastest engine.
	fastest int
}

var (
	fast     = [][]string{{"-slots", "32", "-queue", "8192"}}
	quick    = batching("-prefill", "3000", "-token-gap", "10ms")
	medium   = batching("-prefill", "1500", "-token-gap", "20ms")
	sluggish = oneSlot("-prefill", "500", "-token-gap", "60ms")
	swapping = []string{"-prefill", "3000", "-token-gap", "10ms", "-memory", "1", "-load-time", "2s"}
	small    = [][]string{batching(swapping...), batching(swapping...), oneSlot(swapping...)}
	m        = []string{"m"}

	workloads = []workload{
		{name: "non-streaming, 1 client", clients: 1, tokens: 16, models: m, engines: fast, window: time.Second},
		{name: "non-streaming, 32 clients", clients: 32, tokens: 16, models: m, engines: fast, window: time.Second},
		{name: "non-streaming, 256 clients", clients: 256, tokens: 16, models: m, engines: fast, window: time.Second},
		{name: "streaming, 1 client", clients: 1, tokens: 64, stream: true, models: m, engines: fast, window: time.Second},
		{name: "streaming, 32 clients", clients: 32, tokens: 64, stream: true, models: m, engines: fast, window: time.Second},
		{name: "streaming, 256 clients", clients: 256, tokens: 64, stream: true, models: m, engines: fast, window: time.Second},
		{
			name: slowStreams, clients: 2000, tokens: 4, stream: true, models: m,
			engines: [][]string{{"-slots", "4096", "-token-gap", "1s"}}, window: 5 * time.Second,
		},
		{
			name: "three unequal nodes", clients: 6, prompt: 500, tokens: 50, stream: true, models: m, window: 30 * time.Second, choice: true,
			engines: [][]string{quick, medium, sluggish},
		},
		{
			name: "one user, unequal nodes", clients: 1, prompt: 500, tokens: 50, stream: true, models: m, window: 30 * time.Second, choice: true,
			engines: [][]string{medium, quick, sluggish}, fastest: 1,
		},
		{
			name: "more models than memory", clients: 5, prompt: 200, tokens: 30, stream: true, models: []string{"a", "b", "c"},
			window: 30 * time.Second, choice: true, engines: small,
		},
		{
			name: "more models than nodes", clients: 5, prompt: 200, tokens: 30, stream: true, models: []string{"a", "b", "c", "d"}, window: 30 * time.Second,
			choice: true, engines: small,
		},
		{
			name: codingAgents, clients: 6, models: m, choice: true,
			engines: agentEngines,
		},
	}
)

const (
	slowStreams  = "2,000 slow streams"
	codingAgents = "six coding agents"

	// promptCache is how many tokens of an 8B model fit into the 8 GiB of RAM in which llama.cpp keeps earlier prompts.
	promptCache = "65536"
)

// batching returns the arguments of an engine like Ollama on a large GPU: four slots in one KV cache, which share one batch.
func batching(more ...string) []string {
	return append([]string{"-vram", "40", "-contention", "0.5", "-kept", promptCache}, more...)
}

// oneSlot returns the arguments of an engine like Ollama with a model that does not get four slots.
func oneSlot(more ...string) []string {
	return append([]string{"-slots", "1", "-context", "131072", "-kept", promptCache}, more...)
}

// figures has the results of one gateway in one round.
type figures struct {
	perSecond         float64 // complete responses
	mean, median, p99 float64 // seconds to a complete response
	longest           float64 // seconds; only of agents
	cpu               float64 // seconds of CPU time that the gateway uses for a request
	memory            float64 // bytes that the gateway uses for a client
}

// results has the figures of each round, by workload and gateway.
type results map[string]map[string][]figures

var only = flag.String("only", "", "measure only rows and sections that match `REGEXP`, and rewrite only complete sections")

func main() {
	log.SetFlags(0)
	rounds := flag.Int("rounds", 3, "how many `ROUNDS` to measure; 1 is a quick look, and writes no file")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	chosen, err := regexp.Compile(*only)
	if err != nil {
		log.Fatal("-only: ", err)
	}
	rows := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool { return !w.matches(chosen) })
	others := slices.DeleteFunc(slices.Clone(sections), func(s section) bool { return !s.matches(chosen) })
	isIsolated := os.Args[0] == isolatedName
	switch {
	case *rounds < 1:
		err = errors.New("-rounds must be at least 1")
	case len(rows)+len(others) == 0:
		err = fmt.Errorf("-only %q matches nothing: name a row or a section of %s or %s", *only, resultsFile, manualFile)
	case isIsolated:
		err = compare(ctx, rows, *rounds)
	case len(rows) > 0 || slices.ContainsFunc(others, func(s section) bool { return s.isolated }):
		err = runIsolated(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
	for _, s := range others {
		if s.isolated != isIsolated {
			continue
		}
		isForPage := *rounds > 1 && chosen.MatchString(s.title) && *dayBinary == ""
		if err := s.measure(ctx, isForPage); err != nil {
			log.Fatal(err)
		}
	}
}

// matches reports whether the workload is chosen, by its name or by the title of a section that shows it.
func (w workload) matches(chosen *regexp.Regexp) bool {
	shows := func(t table) bool { return t.in(w) && chosen.MatchString(t.title) }
	return chosen.MatchString(w.name) || slices.ContainsFunc(manualTables, shows)
}

// compare measures the workloads and reports those that succeed. The ones whose engines only sleep come last, and run together.
func compare(ctx context.Context, rows []workload, rounds int) error {
	if err := enableLoopback(); err != nil {
		return err
	}
	measured, errs := make([]map[string][]figures, len(rows)), make([]error, len(rows))
	var running sync.WaitGroup
	for i, w := range rows {
		running.Go(func() { measured[i], errs[i] = w.measure(ctx, rounds) })
		if !w.choice {
			running.Wait()
		}
	}
	running.Wait()
	all := results{}
	for i, w := range rows {
		all[w.name] = measured[i]
		if errs[i] != nil {
			errs[i] = fmt.Errorf("%s: %w", w.name, errs[i])
		}
	}
	fmt.Print(render(all, manualTables), render(all, detailTables))
	if rounds > 1 {
		errs = append(errs, report(all, rounds))
	}
	return errors.Join(errs...)
}

// measure runs the workload with all gateways, several rounds.
func (w workload) measure(ctx context.Context, rounds int) (map[string][]figures, error) {
	s, err := newStage()
	if err != nil {
		return nil, err
	}
	defer s.close()
	var in []*gateway
	for _, name := range gateways {
		if !w.measures(name) {
			continue
		}
		g, err := s.start(ctx, name, w)
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", name, err)
		}
		in = append(in, g)
	}
	result := map[string][]figures{}
	for round := range rounds + 1 { // round 0 does not count: it opens connections, and OllamaMax learns how fast the engines are
		var all sync.WaitGroup
		var mu sync.Mutex
		for i := range in {
			g := in[(i+round)%len(in)]
			one := func() {
				f, failed := w.load(ctx, g, round)
				mu.Lock()
				defer mu.Unlock()
				if failed != nil {
					err = errors.Join(err, fmt.Errorf("%s: %w", g.name, failed))
				} else if round > 0 {
					result[g.name] = append(result[g.name], f)
				}
			}
			if all.Go(one); !w.choice {
				all.Wait()
			}
		}
		if all.Wait(); err != nil {
			return nil, err
		}
		log.Printf("%s: round %d of %d", w.name, round, rounds)
	}
	return result, nil
}

// measures reports whether the workload runs with a gateway.
func (w workload) measures(gateway string) bool {
	switch gateway {
	case direct, second:
		return !w.choice
	case takenPort:
		return busy(w)
	case herd:
		return w.choice
	case alone:
		return balancing(w)
	}
	return true
}

// load lets the clients send requests to a gateway for the workload's window.
func (w workload) load(ctx context.Context, g *gateway, round int) (figures, error) {
	if w.name == codingAgents {
		return w.converse(ctx, g, round)
	}
	var turn atomic.Int64
	targets := func(t *vegeta.Target) error {
		number := turn.Add(1)
		model := w.models[int(number)%len(w.models)]
		prompt := "Why is the sky blue?"
		if w.prompt > 0 {
			prompt = words(rand.New(rand.NewPCG(uint64(round), uint64(number))), w.prompt)
		}
		*t = vegeta.Target{
			Method: http.MethodPost, URL: "http://" + g.addr + "/api/generate",
			Body: fmt.Appendf(nil, `{"model":%q,"prompt":%q,"stream":%v,"options":{"num_predict":%d}}`,
				model, prompt, w.stream, w.tokens),
		}
		return nil
	}
	n := uint64(w.clients)
	client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: w.clients}}
	defer client.CloseIdleConnections()
	attacker := vegeta.NewAttacker(vegeta.Client(client), vegeta.Workers(n), vegeta.MaxWorkers(n), vegeta.MaxBody(0))
	defer context.AfterFunc(ctx, func() { attacker.Stop() })()
	before := g.usage()
	most := before
	if w.name == slowStreams {
		timer := time.AfterFunc(w.window/2, func() { most = g.usage() })
		defer timer.Stop()
	}
	var m vegeta.Metrics
	for r := range attacker.Attack(targets, vegeta.Rate{}, w.window, "") {
		m.Add(r)
	}
	m.Close()
	after := g.usage()
	if len(m.Errors) > 0 || ctx.Err() != nil {
		return figures{}, errors.Join(ctx.Err(), fmt.Errorf("%d requests were sent, with these errors: %.500q", m.Requests, m.Errors))
	}
	return figures{
		perSecond: m.Throughput, mean: m.Latencies.Mean.Seconds(), median: m.Latencies.P50.Seconds(), p99: m.Latencies.P99.Seconds(),
		cpu: (after.cpu - before.cpu) / float64(m.Requests), memory: (most.memory - g.first.memory) / float64(w.clients),
	}, nil
}

// median returns the middle value, or the mean of the middle two.
func median(values []float64) float64 {
	v := slices.Sorted(slices.Values(values))
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}
