package schedule

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// team is the work of coding agents: conversations with one long system prompt, which grow by a tool's output in each turn.
type team struct {
	name     string
	machines [][3]float64 // prefill tokens per second, generated tokens per second, and slots
	keeps    int          // tokens in each engine's cache
	agents   int

	turns, system int           // 0 means 15, and 12,000 tokens
	apart         time.Duration // between the starts of two agents; 0 means 10 s
	pause         time.Duration // the longest time between two turns; 0 means 4.5 s
	hurry         float64       // how many times as fast everything but the heartbeats is; 0 means 1
	fresh         bool          // the cluster has served no request before
	tells         func(*cluster.Outcome)
	silent        bool
	branches      int          // the number of conversations into which each one forks after a third of its turns; 0 means none
	change        func(*agent) // called before each turn; it may be nil

	runs          int     // the least number of runs, if chance matters; 0 means 1
	sticky, least float64 // limits of the mean time of a turn, as multiples of those of the two proxies; 0 means none
}

// agent writes the prompts of one conversation.
type agent struct {
	*rand.Rand
	number, turn int
	messages     []cluster.Prefix
	forks        int  // further prompts that are sent at the same time, and have different endings
	marksLast    bool // the last message differs from what the next prompt has in its place
}

func (a *agent) say(tokens int) {
	a.messages = append(slices.Clip(a.messages), cluster.Prefix{Digest: a.Uint64(), Bytes: a.messages[len(a.messages)-1].Bytes + 4*tokens})
}

func (a *agent) request() *cluster.Claim {
	messages := slices.Clone(a.messages)
	if a.marksLast {
		messages[len(messages)-1].Digest++
	}
	return &cluster.Claim{Path: "/api/chat", Infers: true, Model: "0", Canonical: "0:latest", Prefix: messages, PromptBytes: messages[len(messages)-1].Bytes}
}

func (tm *team) scaled(d time.Duration) time.Duration {
	return time.Duration(float64(d) / max(tm.hurry, 1))
}

func (tm *team) engines() (engines []*ollama) {
	each := func(perSecond float64) time.Duration {
		return tm.scaled(time.Duration(float64(time.Second) / perSecond))
	}
	for i, m := range tm.machines {
		e := newOllama(cluster.NodeID(rune('a'+i)), max(int(m[2]), 1), 0, each(m[1]))
		e.read, e.slows, e.keeps, e.silent, e.tells = each(m[0]), 0.6, tm.keeps, tm.silent, tm.tells
		if e.tells == nil {
			e.tells = func(*cluster.Outcome) {}
		}
		e.runners["0:latest"] = &runner{slots: make(chan struct{}, e.slots)}
		engines = append(engines, e)
	}
	return engines
}

// turnTimes are the mean and the longest time of a turn, in seconds.
type turnTimes struct{ mean, longest float64 }

// work runs the agents once. gateway returns what choose gets for a turn.
func (tm *team) work(seed uint64, choose balancer, gateway func(*agent) int) (times turnTimes) {
	var mu sync.Mutex
	var all sync.WaitGroup
	turns := 0
	ask := func(a *agent, r *cluster.Claim, tokens int) {
		asked := time.Now()
		e, lease := choose(gateway(a), r)
		e.serve(lease, r, tokens)
		took := time.Since(asked).Seconds() * max(tm.hurry, 1)
		mu.Lock()
		defer mu.Unlock()
		turns, times.mean, times.longest = turns+1, times.mean+took, max(times.longest, took)
	}
	var converse func(*agent)
	converse = func(a *agent) {
		for ; a.turn < cmp.Or(tm.turns, 15); a.turn++ {
			if a.turn == cmp.Or(tm.turns, 15)/3 && a.number < tm.agents {
				for i := 1; i < tm.branches; i++ {
					branch := *a
					branch.number, branch.Rand = a.number+i*tm.agents, rand.New(rand.NewPCG(a.Uint64(), 0))
					all.Go(func() { converse(&branch) })
				}
			}
			if tm.change != nil {
				tm.change(a)
			}
			var forks sync.WaitGroup
			for range a.forks {
				fork := *a
				fork.say(200 + a.IntN(2600))
				r, tokens := fork.request(), 60+a.IntN(280)
				forks.Go(func() { ask(a, r, tokens) })
			}
			a.say(200 + a.IntN(2600))
			tokens := 60 + a.IntN(280)
			ask(a, a.request(), tokens)
			forks.Wait()
			a.say(tokens)
			time.Sleep(tm.scaled(time.Duration((1 + 8*a.Float64()) / 9 * float64(cmp.Or(tm.pause, 4500*ms)))))
		}
	}
	for i := range tm.agents {
		all.Go(func() {
			time.Sleep(time.Duration(i) * tm.scaled(cmp.Or(tm.apart, 10*time.Second)))
			a := &agent{Rand: rand.New(rand.NewPCG(seed, uint64(i))), number: i}
			a.messages = []cluster.Prefix{{Digest: seed, Bytes: 4 * cmp.Or(tm.system, 12_000)}}
			converse(a)
		})
	}
	all.Wait()
	times.mean /= float64(turns)
	return times
}

// stickyProxy sends a new agent to the engine with the fewest requests, and keeps it there. It gets the agent's number as the gateway.
func stickyProxy(engines []*ollama) balancer {
	var mu sync.Mutex
	busy, homes := make([]int, len(engines)), map[int]int{}
	return func(agent int, _ *cluster.Claim) (*ollama, *cluster.Lease) {
		mu.Lock()
		defer mu.Unlock()
		i, known := homes[agent]
		if !known {
			i = slices.Index(busy, slices.Min(busy))
			homes[agent] = i
		}
		busy[i]++
		return engines[i], &cluster.Lease{SlotTracker: onBegan(func() {}), Done: func(cluster.Outcome) {
			mu.Lock()
			defer mu.Unlock()
			busy[i]--
		}}
	}
}

// The ways in which requests reach the engines.
const (
	oneGateway = iota
	ownGateway // each agent always uses the same one of the gateways
	anyGateway // each turn takes the next gateway
	viaSticky
	viaLeast
)

// measure returns the times of one way, as means over so many runs.
func (tm *team) measure(t *testing.T, way, runs int) (times turnTimes) {
	n := len(tm.machines)
	gateway := func(a *agent) int { return [...]int{0, a.number % n, (a.number + a.turn) % n, a.number, 0}[way] }
	for run := range uint64(runs) {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			engines := tm.engines()
			var choose balancer
			switch way {
			case viaSticky:
				choose = stickyProxy(engines)
			case viaLeast:
				choose = leastConnections(engines)
			default:
				if choose = new(workload).schedulers(t, ctx, engines); !tm.fresh {
					tm.work(1000+run, choose, func(*agent) int { return 0 })
				}
			}
			one := tm.work(1+run, choose, gateway)
			times.mean += one.mean / float64(runs)
			times.longest += one.longest / float64(runs)
		})
	}
	return times
}

var (
	unequal = [][3]float64{{3000, 100}, {900, 35}, {400, 50}}
	equal   = [][3]float64{{1500, 60}, {1500, 60}, {1500, 60}}
)

func withoutCount(o *cluster.Outcome) { o.CachedTokens = 0 }
func withoutTimes(o *cluster.Outcome) { o.Load, o.Prefill, o.Eval, o.Total = 0, 0, 0, 0 }

// teams are tried in each run of the tests.
var teams = []*team{
	{name: "6 agents", machines: unequal, keeps: 100_000, agents: 6, sticky: 1.05, least: 0.9},
	{name: "equal engines", machines: equal, keeps: 100_000, agents: 6, sticky: 1.05, least: 0.9},
	{name: "a large cache", machines: unequal, keeps: 1_000_000, agents: 6, sticky: 1.05, least: 0.9},
	{name: "2 agents", machines: unequal, keeps: 100_000, agents: 2, sticky: 1.05, least: 0.9},
	{name: "10 agents", machines: unequal, keeps: 100_000, agents: 10, sticky: 1.05, least: 0.9},
	{name: "tool calls without times", machines: unequal, keeps: 100_000, agents: 6, silent: true, tells: withoutTimes, least: 0.9},
	{name: "the last message changes", machines: equal, keeps: 100_000, agents: 6, least: 0.9, change: func(a *agent) { a.marksLast = true }},
}

// badTeams do what a scheduler does not expect.
var badTeams = []*team{
	{name: "no cached tokens", machines: unequal, keeps: 100_000, agents: 6, tells: withoutCount, least: 1.1},
	{
		name: "no figures at all", machines: unequal, keeps: 100_000, agents: 6, least: 1.1,
		tells: func(o *cluster.Outcome) { withoutTimes(o); o.CachedTokens, o.PromptTokens = 0, 0 },
	},
	{
		name: "random cached tokens", machines: unequal, keeps: 100_000, agents: 6, least: 1.1,
		tells: func(o *cluster.Outcome) {
			o.CachedTokens = rand.New(rand.NewPCG(uint64(o.PromptTokens), 0)).IntN(2 * o.PromptTokens)
		},
	},
	{
		name: "all tokens said to be cached", machines: unequal, keeps: 100_000, agents: 6, least: 1.1,
		tells: func(o *cluster.Outcome) { o.CachedTokens = o.PromptTokens - 20 },
	},
	{name: "a cache for one prompt", machines: equal, keeps: 1, agents: 6, least: 1.1},
	{
		name: "forks into ten", machines: unequal, keeps: 100_000, agents: 4, least: 1.1, runs: 4,
		change: func(a *agent) { a.forks = 9 * (a.turn % 4 / 3) },
	},
	{name: "shrinks", machines: equal, keeps: 100_000, agents: 6, least: 1.1, change: func(a *agent) {
		if a.turn%4 == 3 {
			a.messages = a.messages[:1+2*a.IntN(2)]
		}
	}},
	{name: "changes its first lines", machines: equal, keeps: 100_000, agents: 6, least: 1.1, change: func(a *agent) {
		a.messages = slices.Clone(a.messages)
		for i := range a.messages {
			a.messages[i].Digest = a.Uint64()
		}
	}},
	{name: "more forks than the cache keeps", machines: unequal[:1], keeps: 100_000, agents: 1, branches: 6, least: 0.96, runs: 8},
}

// moreTeams are only run to measure figures.
func moreTeams() (more []*team) {
	fleets := map[string][][3]float64{
		"unequal": unequal, "equal": equal, "slowest first": {{400, 50}, {900, 35}, {3000, 100}},
		"two":   {{2000, 80}, {1000, 40}},
		"five":  {{4000, 120}, {2000, 40}, {1500, 60}, {800, 70}, {150, 12}},
		"slots": {{3000, 100, 4}, {1500, 60, 2}, {1500, 60, 2}},
	}
	for _, name := range slices.Sorted(maps.Keys(fleets)) {
		for _, keeps := range []int{60_000, 100_000, 1_000_000} {
			for _, agents := range []int{3, 6, 12} {
				more = append(more, &team{name: fmt.Sprint(name, " ", keeps/1000, "k ", agents), machines: fleets[name], keeps: keeps, agents: agents, least: 1.1})
			}
		}
	}
	for _, tm := range teams[:5] {
		fast, fresh, together := *tm, *tm, *tm
		fast.name, fast.hurry = tm.name+", ten times as fast", 10
		fresh.name, fresh.fresh, fresh.sticky = tm.name+", a new cluster", true, 0
		together.name, together.apart, together.sticky = tm.name+", all at once", ms, 0
		more = append(more, &fast, &fresh, &together)
	}
	for _, agents := range []int{1, 4} {
		for _, name := range []string{"equal", "unequal"} {
			forks := *badTeams[5]
			forks.name, forks.agents, forks.machines = fmt.Sprint("forks, ", name, " ", agents), agents, fleets[name]
			forks.runs = 32                     // the ratio is near its limit, and single runs vary much
			if agents == 1 && name == "equal" { // the proxy spreads them at once, while some of ours wait for the cached prompt
				forks.least = 1.25
			}
			more = append(more, &forks)
		}
	}
	return append(more,
		&team{name: "forks that go on, equal", machines: equal, keeps: 100_000, agents: 1, branches: 10, least: 1.1, runs: 32},
		&team{name: "forks that go on, unequal", machines: unequal, keeps: 100_000, agents: 1, branches: 10, least: 1.1, runs: 32},
		&team{name: "people who think", machines: unequal, keeps: 100_000, agents: 20, system: 3000, turns: 8, pause: 2 * time.Minute, least: 1},
		&team{name: "single long prompts", machines: unequal, keeps: 100_000, agents: 100, system: 3000, turns: 1, apart: 3 * time.Second, least: 1},
		&team{name: "500 at once", machines: unequal, keeps: 100_000, agents: 500, turns: 3, apart: ms, fresh: true, least: 1.1},
		&team{name: "500 at once, equal", machines: equal, keeps: 1_000_000, agents: 500, turns: 3, apart: ms, fresh: true, least: 1.1},
	)
}

// Each team takes one of the three ways through the cluster. The sticky proxy's results vary by chance, so only the
// measurement of figures compares with it.
func TestAgentsWaitLessThanWithFewestConnections(t *testing.T) {
	testenv.Tier(t, "heavy")
	for i, tm := range slices.Concat(teams, badTeams) {
		t.Run(tm.name, func(t *testing.T) {
			ours, theirs := tm.measure(t, i%viaSticky, max(tm.runs, 1)), tm.measure(t, viaLeast, max(tm.runs, 1))
			if t.Logf("%.2f", ours.mean/theirs.mean); ours.mean > tm.least*theirs.mean {
				t.Errorf("%.1f s a turn, and %.1f s through a proxy; allowed is %.2f times as much", ours.mean, theirs.mean, tm.least)
			}
		})
	}
}

func TestFiguresOfAgents(t *testing.T) {
	if os.Getenv("OLLAMAMAX_FIGURES") == "" {
		t.Skip("make figures runs it")
	}
	t.Log("seconds a turn: sticky, fewest connections | through one, an own, and any gateway: to sticky, to fewest, longest to fewest")
	for _, tm := range slices.Concat(teams, badTeams, moreTeams()) {
		t.Run(tm.name, func(t *testing.T) {
			runs := max(min(8, 1+100/tm.agents), tm.runs)
			sticky, least := tm.measure(t, viaSticky, runs), tm.measure(t, viaLeast, runs)
			line := fmt.Sprintf("%-36s %7.1f %7.1f", tm.name, sticky.mean, least.mean)
			for way := range viaSticky {
				ours := tm.measure(t, way, runs)
				line += fmt.Sprintf("  | %5.2f %5.2f %5.2f", ours.mean/sticky.mean, ours.mean/least.mean, ours.longest/least.longest)
				slowerThanSticky := tm.sticky > 0 && way != anyGateway && ours.mean > tm.sticky*sticky.mean
				if slowerThanSticky || ours.mean > tm.least*least.mean {
					t.Errorf("way %d takes %.1f s a turn", way, ours.mean)
				}
			}
			t.Log(line)
		})
	}
}
