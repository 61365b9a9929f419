package schedule

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// workload is a cluster and its requests. mean and p99 are limits for the scheduler's times, as multiples of those of a
// plain proxy that sends each request to the engine with the fewest connections.
type workload struct {
	name     string
	engines  func() []*ollama
	gateways int // 0 means one

	users  int           // clients that send their next request after a pause
	pause  time.Duration // mean
	rate   float64       // requests a second, if there are no users
	burst  int           // number of requests that arrive at once; 0 means one
	direct float64       // requests a second that the first engine gets from outside the cluster

	prompt, output, spread float64   // mean numbers of tokens, and the standard deviation of their logarithm
	agents                 bool      // every tenth request is ten times as long
	turns                  int       // length of a conversation, whose prompts grow; 0 means that each prompt is new
	models                 []float64 // each model's weight

	mean, p99 float64 // limits of the time to the complete response

	refused atomic.Int64
}

// office returns three unequal machines. Their concurrent responses do not slow each other, as with mock engines.
func office() []*ollama {
	return []*ollama{
		newOllama("a", 1, 50*time.Millisecond, 10*time.Millisecond), newOllama("b", 1, 100*time.Millisecond, 20*time.Millisecond),
		newOllama("c", 2, 200*time.Millisecond, 60*time.Millisecond),
	}
}

// machine returns an engine whose concurrent responses slow each other, as on real machines.
func machine(id cluster.NodeID, slots int, gap time.Duration, keep int) *ollama {
	e := newOllama(id, slots, time.Millisecond, gap)
	e.read, e.slows, e.keep, e.load = gap/20, 0.6, keep, 3*time.Second
	return e
}

const ms = time.Millisecond

// three returns three machines with memory for the given number of models each.
func three(keep int) func() []*ollama {
	return func() []*ollama {
		return []*ollama{machine("a", 4, 10*ms, keep), machine("b", 1, 30*ms, keep), machine("c", 2, 60*ms, keep)}
	}
}

func six(keep int) func() []*ollama {
	return func() []*ollama {
		return []*ollama{
			machine("a", 4, 10*ms, keep), machine("b", 1, 10*ms, keep), machine("c", 2, 30*ms, keep),
			machine("d", 1, 30*ms, keep), machine("e", 1, 60*ms, keep), machine("f", 4, 60*ms, keep),
		}
	}
}

// Six machines serve 2.5 chats a second, three 1.4.
var workloads = []*workload{
	{name: "6 people ask again at once", engines: office, users: 6, prompt: 25, output: 50, mean: 1.05, p99: 1.1},
	{name: "20 people ask again at once", engines: office, users: 20, prompt: 25, output: 50, mean: 1.05, p99: 0.9},
	{name: "30 % of capacity", engines: six(0), rate: 0.75, prompt: 200, output: 150, spread: 0.9, mean: 0.6, p99: 0.6},
	{name: "70 % of capacity", engines: six(0), rate: 1.75, prompt: 200, output: 150, spread: 0.9, mean: 0.8, p99: 0.7},
	{name: "bursts of 15", engines: six(0), rate: 1.25, burst: 15, prompt: 200, output: 150, spread: 0.9, mean: 0.7, p99: 0.8},
	{name: "chats and agents", engines: six(0), rate: 0.85, prompt: 200, output: 150, spread: 0.7, agents: true, mean: 0.7, p99: 0.8},
	{name: "conversations", engines: six(0), users: 20, pause: 5 * time.Second, prompt: 200, output: 150, spread: 0.9, turns: 8, mean: 0.9, p99: 0.9},
	{name: "an engine is also used directly", engines: three(0), rate: 0.6, direct: 0.6, prompt: 200, output: 150, spread: 0.9, mean: 1.1, p99: 1},
	{name: "3 gateways, 70 % of capacity", engines: six(0), gateways: 3, rate: 1.75, prompt: 200, output: 150, spread: 0.9, mean: 0.9, p99: 0.9},
	{name: "6 gateways, 50 people", engines: six(0), gateways: 6, users: 50, prompt: 200, output: 150, spread: 0.9, mean: 1.1, p99: 1.4},
	{name: "3 models, memory for 1", engines: three(1), users: 6, prompt: 25, output: 50, spread: 0.2, models: []float64{1, 1, 1}, mean: 0.8, p99: 1.3},
	{name: "3 models, one wanted most", engines: six(1), rate: 1.5, prompt: 200, output: 150, spread: 0.9, models: []float64{6, 2, 1}, mean: 0.15, p99: 0.3},
	{name: "6 models, memory for 2", engines: six(2), rate: 0.75, prompt: 200, output: 150, spread: 0.9, models: []float64{6, 3, 2, 2, 1, 1}, mean: 0.8, p99: 1.3},
	{name: "the same through 3 gateways", engines: six(2), gateways: 3, rate: 0.75, prompt: 200, output: 150, spread: 0.9, models: []float64{6, 3, 2, 2, 1, 1}, mean: 0.9, p99: 1.5},
}

const (
	simulated = 15 * time.Minute
	warmUp    = time.Minute // requests that come before are not counted
)

// balancer chooses the engine for a request that comes to a gateway.
type balancer func(gateway int, r *cluster.Claim) (*ollama, *cluster.Lease)

// client creates random requests.
type client struct {
	*workload
	*rand.Rand
	name          string
	turn, history int // tokens
	talk          []cluster.Prefix
}

func (w *workload) client(i int) *client {
	return &client{workload: w, Rand: rand.New(rand.NewPCG(uint64(i), 7)), name: fmt.Sprint(i)}
}

func (c *client) draw(mean float64) int {
	return int(min(max(mean*math.Exp(c.spread*c.NormFloat64()-c.spread*c.spread/2), 4), 8000))
}

func (c *client) next() (r *cluster.Claim, tokens int) {
	longer := 1.0
	if c.agents && c.IntN(10) == 0 {
		longer = 10
	}
	prompt, tokens := c.draw(c.prompt*longer), c.draw(c.output*longer)
	r = &cluster.Claim{Path: "/api/chat", Infers: true, Caller: c.name, Model: "0"}
	if c.turns > 0 {
		if c.turn++; c.turn%c.turns == 1 {
			c.history, c.talk = 0, nil
		}
		prompt += c.history
		c.talk = append(slices.Clip(c.talk), cluster.Prefix{Digest: c.Uint64(), Bytes: 4 * prompt})
		c.history, r.Prefix = prompt+tokens, c.talk
	}
	r.PromptBytes = 4 * prompt
	sum := 0.0
	for i, share := range c.models {
		if sum += share; c.Float64()*sum < share {
			r.Model = fmt.Sprint(i)
		}
	}
	return r, tokens
}

// figures are the times of the responses in seconds.
type figures struct {
	mu          sync.Mutex
	took, first []float64
	loads       int
}

// run simulates the workload with a balancer.
func (w *workload) run(engines []*ollama, choose balancer) *figures {
	f, began := &figures{}, time.Now()
	var all sync.WaitGroup
	ask := func(gateway int, r *cluster.Claim, tokens int) {
		asked, first := time.Now(), 0.0
		e, lease := choose(gateway, r)
		tracker := lease.SlotTracker
		lease.SlotTracker = onBegan(func() { first = time.Since(asked).Seconds(); tracker.Began() })
		e.serve(lease, r, tokens)
		if asked.Sub(began) > warmUp {
			f.mu.Lock()
			f.took, f.first = append(f.took, time.Since(asked).Seconds()), append(f.first, first)
			f.mu.Unlock()
		}
	}
	for i := range w.users {
		all.Go(func() {
			for c := w.client(i); time.Since(began) < simulated; time.Sleep(time.Duration(c.ExpFloat64() * float64(w.pause))) {
				r, tokens := c.next()
				ask(i%max(w.gateways, 1), r, tokens)
			}
		})
	}
	come := func(client *client, rate float64, burst int, ask func(r *cluster.Claim, tokens int)) {
		for rate > 0 && time.Since(began) < simulated {
			time.Sleep(time.Duration(client.ExpFloat64() * float64(burst) / rate * float64(time.Second)))
			for range burst {
				r, tokens := client.next()
				r.Caller = fmt.Sprint(client.IntN(100))
				all.Go(func() { ask(r, tokens) })
			}
		}
	}
	all.Go(func() {
		c := w.client(1000)
		come(c, w.rate, max(w.burst, 1), func(r *cluster.Claim, tokens int) { ask(int(r.Caller[0])%max(w.gateways, 1), r, tokens) })
	})
	all.Go(func() {
		come(w.client(1001), w.direct, 1, func(r *cluster.Claim, tokens int) { engines[0].serve(noLease(), r, tokens) })
	})
	all.Wait()
	for _, e := range engines {
		f.loads += len(e.loads)
	}
	return f
}

// leastConnections returns a plain proxy, which sends each request to the engine with the fewest connections.
func leastConnections(engines []*ollama) balancer {
	var mu sync.Mutex
	busy, turn := map[*ollama]int{}, 0
	return func(int, *cluster.Claim) (*ollama, *cluster.Lease) {
		mu.Lock()
		defer mu.Unlock()
		turn++
		least := engines[turn%len(engines)]
		for i := range engines {
			if e := engines[(turn+i)%len(engines)]; busy[e] < busy[least] {
				least = e
			}
		}
		busy[least]++
		return least, &cluster.Lease{SlotTracker: onBegan(func() {}), Done: func(cluster.Outcome) {
			mu.Lock()
			defer mu.Unlock()
			busy[least]--
		}}
	}
}

// schedulers returns a cluster with one Scheduler for each engine. Each of them gets a heartbeat from the others once a
// second, and when a slot becomes free for which it waits. Clients use the first ones as gateways.
func (w *workload) schedulers(t *testing.T, ctx context.Context, engines []*ollama) balancer {
	models := []string{"0"}
	for i := 1; i < len(w.models); i++ {
		models = append(models, fmt.Sprint(i))
	}
	all := make([]*Scheduler, len(engines))
	busy := make([]atomic.Int64, len(engines)) // requests that the engine's node knows of
	tell := func(from, to int) {
		if from != to && ctx.Err() == nil {
			all[to].ApplyHeartbeat(engines[from].id, int(busy[from].Load()), all[from].Slots())
		}
	}
	looks := make([]func(), len(engines))
	for i := range engines {
		var view atomic.Pointer[cluster.View]
		looks[i] = func() {
			var nodes []*cluster.Node
			for k, e := range engines {
				n := e.node(models)
				if all[k] != nil {
					n.Queue = all[k].Length()
				}
				nodes = append(nodes, n)
			}
			view.Store(cluster.NewView(engines[i].id, time.Now(), nodes))
		}
		looks[i]()
		noise := rand.New(rand.NewPCG(uint64(i), 0)) // the scheduler calls freed under its lock
		freed := func(askers []cluster.NodeID) {
			for to := range all {
				if !slices.Contains(askers, engines[to].id) {
					continue
				}
				time.AfterFunc(time.Duration(noise.IntN(50))*ms, func() { tell(i, to) }) // a heartbeat may follow another after 50 ms
			}
		}
		var err error
		if all[i], err = New(Default(), DefaultQueue(), Deps{View: view.Load, Busy: func(string) int { return int(busy[i].Load()) }, Freed: freed}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range engines {
		go func() {
			for {
				select {
				case <-ctx.Done():
					return
				case <-time.After(time.Second):
				}
				looks[i]()
				for from := range all {
					tell(from, i)
				}
				all[i].Notify()
			}
		}()
	}
	return func(gateway int, r *cluster.Claim) (*ollama, *cluster.Lease) {
		for r.Since = time.Now(); ; {
			lease, err := all[gateway].Acquire(context.Background(), r, nil)
			if err != nil {
				t.Error(err)
				return engines[0], noLease()
			}
			i := slices.IndexFunc(engines, func(e *ollama) bool { return e.id == lease.Node.ID })
			theirs := noLease()
			if i != gateway {
				time.Sleep(ms)
				other := *r
				other.Gateway = engines[gateway].id
				other.Prefix, other.Conversation = nil, 0 // only the entry node has them
				if lease.WaitsInEngine && !lease.Trial {
					other.Since = time.Time{}
				}
				var slots cluster.Slots
				if theirs, slots = admit(all[i], &other, lease.Trial); theirs == nil {
					w.refused.Add(1)
					lease.Done(cluster.Outcome{Result: cluster.Full, Slots: slots})
					continue
				}
			}
			busy[i].Add(1)
			return engines[i], &cluster.Lease{SlotTracker: onBegan(func() { theirs.Began(); lease.Began() }), Done: func(o cluster.Outcome) {
				busy[i].Add(-1)
				theirs.Done(o)
				lease.Done(o)
			}}
		}
	}
}

// summary returns the mean and the 99th percentile of the time to the complete response, and the mean time to the first token.
func (f *figures) summary() (mean, p99, first float64) {
	slices.Sort(f.took)
	for i := range f.took {
		mean += f.took[i] / float64(len(f.took))
		first += f.first[i] / float64(len(f.took))
	}
	return mean, f.took[len(f.took)*99/100], first
}

func TestResponsesComeSoonerThanThroughAPlainProxy(t *testing.T) {
	testenv.Tier(t, "heavy")
	lines := make([]string, len(workloads))
	t.Run("simulated", func(t *testing.T) {
		for i, w := range workloads {
			t.Run(w.name, func(t *testing.T) {
				t.Parallel()
				var ours, theirs *figures
				synctest.Test(t, func(t *testing.T) {
					ctx, stop := context.WithCancel(t.Context())
					defer stop()
					engines := w.engines()
					theirs = w.run(engines, leastConnections(engines))
					engines = w.engines()
					ours = w.run(engines, w.schedulers(t, ctx, engines))
				})
				mean, p99, first := ours.summary()
				plainMean, plainP99, plainFirst := theirs.summary()
				lines[i] = fmt.Sprintf("%-36s %7.2f %7.2f %7.2f %6d %7d %6.2f %6.2f %6.2f", w.name, mean, p99, first, ours.loads, w.refused.Load(), mean/plainMean, p99/plainP99, first/plainFirst)
				if mean > w.mean*plainMean || p99 > w.p99*plainP99 {
					t.Errorf("%.2f s on average and %.2f at the 99th percentile; through a plain proxy %.2f and %.2f; allowed are %.2f and %.2f times as much", mean, p99, plainMean, plainP99, w.mean, w.p99)
				}
			})
		}
	})
	t.Logf("\n%-36s %7s %7s %7s %6s %7s %6s %6s %6s\n%s", "seconds, and to least connections", "mean", "p99", "first", "loads", "refused", "mean", "p99", "first", strings.Join(lines, "\n"))
}
