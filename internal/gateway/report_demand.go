package gateway

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	demandMemory = 30 * time.Second // the time constant of the mean
	demandEvery  = 5 * time.Second  // between two reports; all other nodes fetch a report that has changed
	minDemand    = 0.001            // a model with a lower mean is forgotten
)

// demand keeps an exponential moving average of the requests in progress for each model. It is sampled, so it costs requests nothing.
// Only Run changes it.
type demand struct {
	means    map[string]float64 // by canonical name
	sampled  time.Time
	reported time.Time
	report   atomic.Pointer[[]cluster.Demand]
}

// Demand returns how much this gateway's clients use each model, sorted by name. The caller must not change the list.
func (g *Gateway) Demand() []cluster.Demand {
	if report := g.requests.demand.report.Load(); report != nil {
		return *report
	}
	return nil
}

// measureDemand counts the prompts that run or wait now. It ignores names that no node has, so clients cannot make the list grow.
func (g *Gateway) measureDemand(now time.Time) {
	asked := map[string]int{}
	g.requests.each(func(x *exchange) {
		if x.isSpeedProbe() {
			return
		}
		if model := x.progress.model.Load(); model != nil && x.route.infers() {
			asked[*model]++
		}
	})

	view := g.deps.View()
	busy := map[string]float64{}
	for name, requests := range asked {
		if canonical := cluster.CanonicalModel(name); len(view.Holders(canonical)) > 0 {
			busy[canonical] += float64(requests)
		}
	}
	g.requests.demand.add(now, busy)
}

// add adds a sample, which is weighted by the time since the last one. It takes ownership of busy, and reuses it for the new means.
func (d *demand) add(now time.Time, busy map[string]float64) {
	weight := 0.0
	if !d.sampled.IsZero() {
		weight = 1 - math.Exp(-now.Sub(d.sampled).Seconds()/demandMemory.Seconds())
	}

	for name := range busy {
		busy[name] *= weight
	}
	for name, mean := range d.means {
		if mean > minDemand {
			busy[name] += (1 - weight) * mean
		}
	}
	d.means = busy
	d.sampled = now

	if now.Sub(d.reported) < demandEvery {
		return
	}
	var report []cluster.Demand
	for _, name := range slices.Sorted(maps.Keys(d.means)) {
		if mean := roundDemand(d.means[name]); mean > 0 {
			report = append(report, cluster.Demand{Name: name, Busy: mean})
		}
	}
	d.report.Store(&report)
	d.reported = now
}

// roundDemand rounds to halves up to 4, and above that in steps of about 40 %. So a steady load rarely changes the report.
func roundDemand(mean float64) float64 {
	if mean <= 4 {
		return math.Round(2*mean) / 2
	}
	exponent := math.Round(2*math.Log2(mean)) / 2
	return math.Round(math.Exp2(exponent))
}
