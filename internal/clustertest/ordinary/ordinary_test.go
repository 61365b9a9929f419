// Package ordinary tests ordinary days: everything is slow, and nothing is broken. It sends the requests of each day to
// an engine alone, then to a cluster. Every client that gets a response from the engine must get the same complete
// response from the cluster, and not much later.
//
// The gateways, schedulers and engine probes are the real ones. The engines are fakes that are as slow as a real Ollama
// (ollama_test.go). The time is virtual: an hour takes a second.
//
// Start reading at days, then TestNothingBreaksOnAnOrdinaryDay.
package ordinary

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// day is a situation. With the zero values, the model m is loaded and has answered before.
type day struct {
	promise  string
	requests []request

	load        time.Duration // time to load a model; 0 means 5 s
	memory      int           // number of models that fit into an engine's memory; 0 means 3
	known       []string      // models that have answered before; nil means m
	neverLoaded bool          // no model has answered before
	unloaded    bool          // no model is loaded at the beginning
	spread      bool          // each machine has one of the known models loaded
	stalled     span          // the first machine's engine does nothing
	slow        span          // requests that need no model take 5 s
	cutOff      span          // the last machine's network is down
	busyDisk    span          // the first machine's heartbeats come late
	slots       int           // number of requests that an engine answers at once; 0 means 1
	maxMachines int           // greatest size of the cluster; 0 means 1
	minMachines int           // least size of the cluster; 0 means 1
	shared      bool          // all machines use the same engine
	onlyLast    bool          // only the last machine has models

	unlisted     bool // the engine does not list a model while loading it (Ollama 0.40)
	listsNothing bool // the engine does not answer /api/ps while loading a model (Ollama 0.40 with MLX)
	begins       time.Time
}

// span is a part of the day.
type span struct{ from, to time.Duration }

// ask is a request, with the times that a real engine would need for it.
type request struct {
	at      time.Duration // since the beginning of the day
	path    string        // "" means /api/chat
	model   string        // "" means m
	extra   string        // more members of the JSON body
	body    string        // the whole body, instead of the fields above
	header  string        // Name: value
	context int           // num_ctx; 0 sends none
	prompt  int           // additional bytes of the prompt
	direct  bool          // sent to the first machine's engine, and not to the cluster

	words        int
	first        time.Duration // time to the first word
	every        time.Duration // time between two words
	pause        time.Duration // an additional pause before a tool call
	pauseAt      int           // makes the pause before this piece of the response instead
	load         time.Duration // time to load the model for this request; 0 means that of the day
	sendDelay    time.Duration // the client's pause after each 8 KiB of the request
	readDelay    time.Duration // the client's pause after each piece of the response
	within       time.Duration // limit for the whole response; 0 means none
	givesUpAfter time.Duration // the client leaves after this time; 0 means never

	id string
}

const ms, second, minute = time.Millisecond, time.Second, time.Minute

// times returns the same request from n clients.
func times(n int, a request) []request { return slices.Repeat([]request{a}, n) }

var (
	long  = request{words: 40, every: 975 * ms} // 39 s
	short = request{words: 10, every: 100 * ms}
)

// every returns n requests, one after each interval.
func every(d time.Duration, n int, a request) (asks []request) {
	for i := range n {
		asks = append(asks, a.later(time.Duration(i)*d))
	}
	return asks
}

// routes returns the request on each route that generates.
func routes(a request) (asks []request) {
	for _, path := range []string{"/api/chat", "/api/generate", "/v1/chat/completions", "/v1/completions", "/v1/responses", "/v1/messages"} {
		asks = append(asks, a.to(path))
	}
	return asks
}

func (a request) later(at time.Duration) request              { a.at = at; return a }
func (a request) of(model string) request                     { a.model = model; return a }
func (a request) to(path string) request                      { a.path = path; return a }
func (a request) in(context int) request                      { a.context = context; return a }
func (a request) plus(more string) request                    { a.extra = more; return a }
func (a request) with(header string) request                  { a.header = header; return a }
func (a request) givesUp(after time.Duration) request         { a.givesUpAfter = after; return a }
func (a request) answeredWithin(within time.Duration) request { a.within = within; return a }
func (a request) directly() request                           { a.direct = true; return a }

// Members of a request's body: a tool, a response that is not a stream, and a stream on routes where that is not the default.
const (
	tool   = `"tools":[{"type":"function","function":{"name":"weather","description":"","parameters":{"type":"object","properties":{"city":{"type":"string"}}}}}]`
	whole  = `"stream":false`
	stream = `"stream":true`
)

var days = []day{
	// The engine is busy with other requests.
	{promise: "five people wait for an engine that answers one at a time", maxMachines: 2, requests: times(5, long)},
	{promise: "five people who want whole answers wait for each other", requests: times(5, long.plus(whole))},
	{promise: "five people with short answers wait for each other", requests: times(5, request{words: 30, every: 400 * ms})},
	{promise: "twenty people ask at once", maxMachines: 2, requests: times(20, request{words: 10, every: 800 * ms})},
	{promise: "the last one in a queue waits for an hour", requests: times(20, request{words: 20, every: 9 * second})},
	{promise: "programs of every dialect wait for streams", requests: routes(long.plus(stream))},
	{promise: "programs of every dialect wait for whole answers", requests: routes(long.plus(whole))},
	{promise: "five programs with a deadline of ten minutes wait for three", requests: times(5, long.plus(whole).with("X-Deadline: 10m"))},
	{
		promise: "somebody uses the engine directly for five minutes", maxMachines: 2,
		requests: slices.Concat([]request{request{words: 30, every: 10 * second}.directly()}, times(2, short.later(5*second))),
	},
	{promise: "a batch job runs beside somebody who talks", requests: slices.Concat(times(10, request{words: 20, every: second}.plus(whole).with("X-Priority: low")),
		[]request{short.later(10 * second), short.later(70 * second), short.later(130 * second)})},
	{
		promise:  "short questions with a deadline follow long answers",
		requests: slices.Concat(times(3, long), times(5, short.with("X-Deadline: 20s").later(2*minute))),
	},
	{
		promise:  "a long question is not passed over by many short ones",
		requests: slices.Concat([]request{long, long.answeredWithin(3 * minute)}, every(4*second, 30, request{words: 10, every: 380 * ms})),
	},
	{promise: "half of the people write the model's name with its tag", requests: []request{long, long.of("m:latest"), long, long.of("m:latest")}},
	{promise: "one of those who wait gives up", requests: []request{long, long.givesUp(15 * second), long, long}},
	{promise: "two gateways share an engine", maxMachines: 2, shared: true, requests: times(4, long)},
	{promise: "people ask a machine that has not got the model", maxMachines: 2, onlyLast: true, requests: times(4, long)},

	// Loading a model takes long.
	{
		promise: "other models are loaded first, for two minutes each", maxMachines: 2, known: []string{"m", "other", "third"}, unloaded: true, load: 2 * minute,
		requests: []request{short.of("other"), short.of("third").later(second), short.later(2 * second)},
	},
	{promise: "a cold load takes three minutes where a warm one took ten seconds", unloaded: true, load: 3 * minute, requests: times(2, short)},
	{promise: "the very first request waits five minutes for its model", maxMachines: 2, neverLoaded: true, load: 5 * minute, requests: times(1, long)},
	{promise: "a request with another context has the model loaded again", load: 40 * second, requests: []request{short, short.in(8192).later(5 * second), short.later(10 * second)}},
	{
		promise: "two models take turns in memory for one", maxMachines: 2, memory: 1, load: 20 * second, known: []string{"m", "other"},
		requests: []request{short, short.of("other"), short.later(5 * second), short.of("other").later(25 * second), short.later(30 * second)},
	},
	{
		promise: "each answer unloads its model, which takes 40 s to load", load: 40 * second,
		requests: []request{short.plus(`"keep_alive":0`), short.plus(`"keep_alive":0`).later(5 * second), short.plus(`"keep_alive":0`).later(minute)},
	},
	{
		promise: "somebody unloads the model while others wait", maxMachines: 2,
		requests: slices.Concat(times(3, long), []request{{at: 5 * second, path: "/api/generate", body: `{"model":"m","keep_alive":0}`, within: second}}),
	},
	{promise: "somebody only loads a model, which takes two minutes", load: 2 * minute, requests: []request{{path: "/api/generate", body: `{"model":"other"}`}}},

	{promise: "a loaded model answers while another one is loaded", load: 2 * minute, requests: []request{short.of("other"), short.later(5 * second).answeredWithin(2 * second)}},
	{
		promise: "a loaded model answers while another one is loaded that is not listed yet", unlisted: true, load: 40 * second, maxMachines: 2,
		requests: []request{short.of("other"), short.later(20 * second).answeredWithin(5 * second)},
	},
	{
		promise: "an engine that lists nothing while it loads does not push another person's model out", listsNothing: true, spread: true, minMachines: 2, maxMachines: 2, memory: 1, load: 40 * second,
		known: []string{"other", "m"}, requests: []request{short.of("third"), short.of("other").later(20 * second).answeredWithin(3 * second), short.of("other").later(90 * second).answeredWithin(3 * second)},
	},
	{
		promise: "a model is asked for while the loaded one is hardly ever idle", memory: 1, load: 10 * second, known: []string{"other", "m"},
		requests: slices.Concat([]request{short.of("other").later(10 * second).answeredWithin(minute)}, every(5*second, 24, request{words: 10, every: 400 * ms})),
	},
	{promise: "two programs want different contexts", load: 10 * second, requests: []request{short, short.in(8192), short, short.in(8192), short, short.in(8192), short, short.in(8192)}},

	// The prefill or the generation takes long.
	{
		promise: "an embedding batch takes four minutes", known: []string{"embed"},
		requests: []request{{path: "/api/embed", model: "embed", first: 4 * minute}, {path: "/api/embed", model: "embed", first: 200 * ms, at: 2 * second}},
	},
	{promise: "a picture is encoded for 25 s", maxMachines: 2, requests: []request{{words: 40, every: 100 * ms, first: 25 * second}}},
	{promise: "a long prompt is read for four minutes", maxMachines: 2, requests: []request{{words: 40, every: 100 * ms, first: 4 * minute, prompt: 50_000}}},
	{
		promise: "a tool's call is written in silence for 90 s", maxMachines: 2, known: []string{"tools"},
		requests: []request{{model: "tools", words: 40, every: 100 * ms, pause: 90 * second, extra: tool}},
	},
	{
		promise: "a whole answer with a tool's call takes two minutes", known: []string{"tools"},
		requests: []request{{model: "tools", words: 40, every: 100 * ms, pause: 2 * minute, extra: tool + "," + whole}},
	},
	{
		promise: "a model has thought and begins its JSON two minutes later", maxMachines: 2, known: []string{"thinker"},
		requests: []request{{model: "thinker", words: 40, every: 100 * ms, pause: 2 * minute, pauseAt: 8, extra: `"format":"json"`}},
	},
	{promise: "an old laptop needs four seconds for a word", maxMachines: 2, requests: []request{{words: 40, every: 4 * second}}},
	{promise: "a machine that swaps needs 15 s for a word", maxMachines: 2, requests: []request{{words: 20, every: 15 * second}}},
	{promise: "a stream pauses for 40 s while the engine reads another prompt", maxMachines: 2, requests: []request{{words: 60, every: 100 * ms, pause: 40 * second, pauseAt: 20}}},
	{promise: "a whole answer takes five minutes", requests: []request{{words: 300, every: second, extra: whole}}},
	{promise: "a client takes five seconds to read each piece", requests: []request{{words: 40, every: 100 * ms, readDelay: 5 * second}}},
	{promise: "a client takes two minutes to send its question", requests: []request{{words: 10, every: 100 * ms, prompt: 96 << 10, sendDelay: 10 * second}}},

	// The machine is slow.
	{
		promise: "the machine swaps, and lists its models in five seconds", maxMachines: 2, slow: span{2 * second, 3 * minute},
		requests: slices.Concat(times(8, request{words: 20, every: second}), times(1, short.later(30*second))),
	},
	{
		promise: "the engine answers nothing for 20 s and goes on", maxMachines: 2, stalled: span{5 * second, 25 * second},
		requests: slices.Concat(times(2, long), times(1, short.later(15*second))),
	},
	{
		promise: "the machine sleeps for two minutes and goes on", maxMachines: 2, stalled: span{20 * second, 140 * second},
		requests: slices.Concat(times(2, long), times(1, short.later(minute))),
	},
	{promise: "a model is looked at while the machine sleeps", stalled: span{0, 2 * minute}, requests: []request{{at: second, path: "/api/show", body: `{"model":"m"}`}}},
	{promise: "the network to the only machine with the model is gone for 20 s", maxMachines: 2, onlyLast: true, cutOff: span{5 * second, 25 * second}, requests: times(2, long)},

	// Some requests need not wait.
	{
		promise:  "a request without a prompt does not wait for an answer that is being written",
		requests: []request{long, {at: 5 * second, path: "/api/generate", body: `{"model":"m"}`, within: second}},
	},
	{
		promise: "an embedding does not wait for an answer that is being written", known: []string{"m", "embed"},
		requests: []request{long, {at: 5 * second, path: "/api/embed", model: "embed", first: 200 * ms, within: second}},
	},
	{promise: "two models that are loaded answer side by side", known: []string{"m", "other"}, requests: slices.Concat(times(3, long), times(3, long.of("other")))},
	{promise: "an engine that answers four at a time does so", maxMachines: 2, slots: 4, requests: times(8, long)},
	// Other users' machines are not used without need.
	{promise: "a slow cloud model is not asked on another person's account too", minMachines: 2, maxMachines: 2, requests: []request{{model: "big:cloud", words: 10, every: 100 * ms, first: 15 * second}}},
	{promise: "another person's slow picture does not take this machine too", minMachines: 2, maxMachines: 2, requests: []request{{words: 10, every: 100 * ms, first: 3 * minute}, short.later(20 * second).answeredWithin(5 * second)}},
	{
		promise: "another person's embedding batch does not take this machine too", known: []string{"embed"}, minMachines: 2, maxMachines: 2,
		requests: []request{{path: "/api/embed", model: "embed", first: 4 * minute}, {path: "/api/embed", model: "embed", first: 200 * ms, at: 20 * second, within: 5 * second}},
	},
	{promise: "an idle machine is not left idle while another one writes for long", minMachines: 2, maxMachines: 2, requests: []request{{words: 600, every: 500 * ms}, short.later(20 * second).answeredWithin(10 * second)}},
	{
		promise: "who asks at his own machine has it back from a picture that was sent there besides", spread: true, minMachines: 2, maxMachines: 2,
		requests: []request{{at: 5 * second, words: 10, every: 100 * ms, first: 3 * minute}, short.later(20 * second).answeredWithin(5 * second)},
	},
	{
		promise: "a machine that swaps does not push another person's model out", spread: true, minMachines: 2, maxMachines: 2, memory: 1, load: 40 * second, known: []string{"m", "other"},
		requests: []request{{words: 20, every: 15 * second}, short.of("other").later(35 * second).answeredWithin(3 * second), short.of("other").later(2 * minute).answeredWithin(3 * second)},
	},
	{
		promise: "an engine with four slots has four, also for pictures", slots: 4,
		requests: slices.Concat(every(30*second, 12, request{words: 200, every: 100 * ms}), every(30*second, 12, request{words: 10, every: 100 * ms, first: 25 * second}.later(second))),
	},
	{promise: "three people at three machines who ask at once are answered side by side", spread: true, minMachines: 3, maxMachines: 3, requests: times(3, long.answeredWithin(42*second))},
	{
		promise: "one late heartbeat sends nobody to a machine that must load the model first", minMachines: 2, maxMachines: 2, load: 3 * minute, cutOff: span{5 * second, 8 * second},
		requests: times(2, short.later(7*second).answeredWithin(8*second)),
	},
}

func TestNothingBreaksOnAnOrdinaryDay(t *testing.T) {
	testenv.Tier(t, "heavy")
	for _, d := range days {
		t.Run(d.promise, func(t *testing.T) {
			t.Parallel()
			alone := d.run(t, 0)
			for _, a := range alone.responses {
				if a.request.givesUpAfter == 0 && (a.err != nil || a.status != http.StatusOK) {
					t.Fatalf("the engine alone does not answer %s: %+v", a.request.id, a)
				}
			}
			alone.ended += d.cutOff.to - d.cutOff.from // the machine cannot answer during this time
			for machines := max(d.minMachines, 1); machines <= max(d.maxMachines, 1); machines++ {
				t.Run(fmt.Sprint(machines, " machines"), func(t *testing.T) { compare(t, alone, d.run(t, machines), machines) })
			}
		})
	}
}

// outcome is the result of a day.
type outcome struct {
	responses []response // in the order of day.asks
	sent      map[string]int
	loads     int
	ended     time.Duration
	dead      []string // machines that were called dead, though they were not off
}

type response struct {
	request *request
	status  int
	body    string
	err     error
	took    time.Duration
}

func compare(t *testing.T, alone, through outcome, machines int) {
	for _, who := range through.dead {
		t.Error("called dead:", who)
	}
	for id := range through.sent {
		if !strings.HasPrefix(id, "before-") && alone.sent[id] == 0 {
			t.Errorf("an engine got %q, which no client has sent", id)
		}
	}
	for i, a := range through.responses {
		want := alone.responses[i]
		switch {
		case a.request.givesUpAfter > 0:
		case a.err != nil || a.status != want.status:
			t.Errorf("%s, %s: after %v %d %v %.300s; from the engine alone an answer after %v", a.request.id, a.request.path, a.took, a.status, a.err, a.body, want.took)
		case comparable(a.body) != comparable(want.body):
			got, whole := comparable(a.body), comparable(want.body)
			same := 0
			for same < min(len(got), len(whole)) && got[same] == whole[same] {
				same++
			}
			t.Errorf("%s, %s: after %v and %d bytes comes %.300q; from the engine alone %.300q", a.request.id, a.request.path, a.took, same, got[same:], whole[same:])
		case a.request.within > 0 && a.took > a.request.within:
			t.Errorf("%s took %v, from the engine alone %v", a.request.id, a.took, want.took)
		}
		besides := machines - 1
		if strings.HasSuffix(a.request.model, ":cloud") {
			besides = 0
		}
		if n := through.sent[a.request.id]; n > alone.sent[a.request.id]+besides {
			t.Errorf("%s was sent to engines %d times", a.request.id, n)
		}
	}
	if most := alone.loads * machines; through.loads > most {
		t.Errorf("models were loaded %d times, by the engine alone %d", through.loads, alone.loads)
	}
	if most := alone.ended + alone.ended/5 + second; through.ended > most {
		t.Errorf("the last answer ended after %v, from the engine alone after %v", through.ended, alone.ended)
	}
}

// signsOfLife matches the records that keep a silent stream open.
var signsOfLife = regexp.MustCompile(`(?m)^(: keep-alive\n|event: ping\ndata: \{"type":"ping"\}\n\n)`)

// comparable removes keep-alives, and the parts of a response that differ each time. It also removes the length of the prompt, which the
// gateway does not know when it writes the last record itself. It sorts the members of a JSON object.
func comparable(body string) string {
	body = signsOfLife.ReplaceAllString(body, "")
	var whole any
	if json.Unmarshal([]byte(body), &whole) == nil {
		if sorted, err := json.Marshal(whole); err == nil {
			body = string(sorted)
		}
	}
	return volatile.ReplaceAllString(body, "")
}

var volatile = regexp.MustCompile(`,?"(created_at|\w*id)":"[^"]*"|,?"(created|\w+_at|\w+_duration|prompt_eval_count)":\d+`)

// run sends the requests of the day to a cluster with the given number of machines. 0 means an engine without a cluster.
func (d day) run(t *testing.T, machines int) (o outcome) {
	synctest.Test(t, func(t *testing.T) {
		d.requests = slices.Clone(d.requests)
		for i := range d.requests {
			a := &d.requests[i]
			a.id = fmt.Sprint("request-", i+1)
			if a.path == "" {
				a.path = "/api/chat"
			}
			if a.model == "" {
				a.model = "m"
			}
		}
		d.begins = time.Now().Add(minute)
		var fakes []*ollama
		var entries, engines []*memoryListener
		var all []*machine
		for i := range max(machines, 1) {
			if i > 0 && d.shared {
				engines = append(engines, engines[0])
				continue
			}
			fake, entry := newOllama(&d, d.onlyLast && i < machines-1, i == 0), newMemoryListener()
			defer entry.serve(fake)()
			fakes, engines = append(fakes, fake), append(engines, entry)
		}
		entries = engines
		if machines > 0 {
			var stop func()
			all, stop = openCluster(t, &d, engines)
			defer stop()
			entries = nil
			for _, m := range all {
				entries = append(entries, m.api)
			}
		}
		time.Sleep(10 * second) // the nodes find their engines
		if d.known == nil && !d.neverLoaded {
			d.known = []string{"m"}
		}
		for _, model := range d.known {
			for i := range 4 * len(entries) {
				a := earlier
				a.id = fmt.Sprint("before-", i+1)
				if a.model = model; model == "embed" {
					a.path = "/api/embed"
				}
				if got := a.send(t.Context(), entries[i%len(entries)]); got.status != http.StatusOK {
					t.Fatalf("before the day: %+v", got)
				}
			}
		}
		for i := range engines {
			if d.spread {
				a := earlier
				a.id, a.model = "before-besides", d.known[min(i, len(d.known)-1)]
				if got := a.send(t.Context(), engines[i]); got.status != 200 {
					t.Fatal(got)
				}
			}
		}
		if d.unloaded {
			for _, fake := range fakes {
				fake.unload("")
			}
		}
		time.Sleep(time.Until(d.begins))
		o.responses = make([]response, len(d.requests))
		var asking sync.WaitGroup
		for i := range d.requests {
			asking.Go(func() {
				a, to := &d.requests[i], entries[i%len(entries)]
				if a.direct {
					to = engines[0]
				}
				time.Sleep(a.at + time.Duration(i)*10*ms) // to keep their order
				ctx := t.Context()
				if a.givesUpAfter > 0 {
					var leave context.CancelFunc
					ctx, leave = context.WithTimeout(ctx, a.givesUpAfter)
					defer leave()
				}
				o.responses[i] = a.send(ctx, to)
			})
		}
		asking.Wait()
		o.ended, o.sent = time.Since(d.begins), map[string]int{}
		for _, m := range all {
			m.mu.Lock()
			o.dead = append(o.dead, m.dead...)
			m.mu.Unlock()
		}
		for _, fake := range fakes {
			fake.mu.Lock()
			for id, n := range fake.requests {
				o.sent[id] += n
			}
			o.loads += fake.loads
			fake.mu.Unlock()
		}
	})
	return o
}

// left returns the rest of a span, or 0 outside it.
func (d *day) left(s span) time.Duration {
	if at := time.Since(d.begins); at >= s.from && at < s.to {
		return s.to - at
	}
	return 0
}

// find returns the request with that id. An unknown id belongs to a request before the day.
func (d *day) find(id string) *request {
	for i := range d.requests {
		if d.requests[i].id == id {
			return &d.requests[i]
		}
	}
	return &earlier
}
