package workloads

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// tolerated is how many times as long as with least connections a response may take on bad input.
const tolerated = 1.1

func TestAnEngineThatReportsAbsurdFiguresDoesLittleHarm(t *testing.T) {
	testenv.Tier(t, "long")
	times := func(d time.Duration) func(*cluster.Outcome) {
		return func(o *cluster.Outcome) { o.Load, o.Prefill, o.Eval, o.Total = d, d, d, d }
	}
	tokens := func(n int) func(*cluster.Outcome) {
		return func(o *cluster.Outcome) { o.OutputTokens = n }
	}
	for name, falsify := range map[string]func(*cluster.Outcome){
		"no times":       times(0),
		"negative times": times(-time.Hour),
		"centuries":      times(math.MaxInt64),
		"a nanosecond":   times(1),
		"milliseconds as nanoseconds": func(o *cluster.Outcome) {
			o.Load, o.Prefill, o.Eval, o.Total = o.Load/1e6, o.Prefill/1e6, o.Eval/1e6, o.Total/1e6
		},
		"no tokens":        tokens(0),
		"countless tokens": tokens(math.MaxInt32),
	} {
		for _, users := range []int{1, 4} {
			for _, liar := range []string{"0", "1"} {
				t.Run(fmt.Sprintf("%s/%d users/node %s", name, users, liar), func(t *testing.T) {
					d := fixedDraw(1, gpus(5, 1, 2)).add(clients{count: users, requests: 50, pause: 30})
					ours := playTapped(t, d, func(s *schedulers) {
						s.tap = func(_ *cluster.Claim, lease *cluster.Lease) {
							if done := lease.Done; lease.Node.Name == liar {
								lease.Done = func(o cluster.Outcome) {
									falsify(&o)
									done(o)
								}
							}
						}
					})
					wantRatio(t, ours, leastConnections(t, d), tolerated)
				})
			}
		}
	}
}

// flapping makes a machine slow in every second period.
func flapping(machine int, period, until float64) (events []event) {
	for at := period; at < until; at += 2 * period {
		events = append(events, event{slow, machine, at, at + period})
	}
	return events
}

func TestANodeThatFlapsDoesLittleHarm(t *testing.T) {
	testenv.Tier(t, "long")
	for _, period := range []float64{3, 10, 30, 100, 300} {
		for _, users := range []int{1, 3} {
			d := fixedDraw(1, gpus(2, 1)).add(clients{count: users, requests: 400 / users, pause: 5}).during(flapping(1, period, 6000/float64(users))...)
			r := newDice(0, 4)
			for _, q := range d.sessions[0].requests {
				q.pause = r.between(1, 15) // with a fixed pause, the proxy's turns lock onto the fast periods
			}
			inEachFormat(t, fmt.Sprintf("every %v s/%d users", period, users), d, func(t *testing.T) {
				wantRatio(t, playSchedulers(t, d).mean, leastConnections(t, d), tolerated)
			})
		}
	}
}

func TestFiveHundredModelsAreServedInBoundedMemory(t *testing.T) {
	testenv.Tier(t, "long")
	d := fixedDraw(500, gpus(1, 1, 2))
	for i := range d.models {
		d.models[i].load, d.models[i].gap = 0.5, 0.001
		d.add(clients{count: 1, requests: 1, model: i, begin: float64(i) / 1000})
	}
	var all *schedulers
	before := liveHeap()
	ours := playTapped(t, d, func(s *schedulers) { all = s })
	if kept := liveHeap() - before; kept > 16<<20 {
		t.Errorf("three schedulers keep %d MB", kept>>20)
	}
	runtime.KeepAlive(all)
	wantRatio(t, ours, leastConnections(t, d), tolerated)
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
