package predict

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The gate has its own generator, with which nothing was tuned. The whole way to the limit is 1. Ordinary days are made of events, which
// take a part of the way for a while: at once, as a line that ends, or slower and slower.

type event struct {
	from, to   int // samples
	size, rise float64
	warms      bool
}

func (e event) taken(i int) float64 {
	switch gone := float64(i-e.from) / e.rise; {
	case i < e.from || i >= e.to:
		return 0
	case e.warms:
		return e.size * (1 - math.Exp(-3*gone))
	default:
		return e.size * min(1, gone)
	}
}

// machine says which events, noise and gaps a signal has.
type machine struct {
	name          string
	events        float64 // an hour
	slowest       time.Duration
	warms         bool
	noise         float64
	unit          float64 // the signal is a multiple of it; 0: any
	silent        float64 // part of the time in which the signal is unknown
	largest, wave float64
}

var machines = []machine{
	{name: "leak", events: 1, slowest: 4 * time.Minute, noise: .004, largest: .4, wave: .15},
	{name: "disk", events: .4, slowest: time.Hour, largest: .3, wave: .01},
	{name: "heat", events: 1, slowest: 30 * time.Minute, warms: true, noise: .02, unit: 1. / 50, largest: .6, wave: .05},
	{name: "latency", events: .7, slowest: 2 * time.Minute, noise: .08, silent: .3, largest: .4, wave: .05},
}

// live returns the way to the limit during so many hours.
func (m machine) live(r *rand.Rand, hours int, harm harm) []float64 {
	left, noise := make([]float64, hours*hour), 0.
	var events []event
	phase, silentUntil := r.Float64()*2*math.Pi, 0
	for i := range left {
		used := m.wave*(1+math.Sin(phase+2*math.Pi*float64(i)/float64(24*hour))) + harm(i)
		for _, e := range events {
			used += e.taken(i)
		}
		if r.Float64() < m.events/float64(hour) {
			e := event{from: i, size: m.largest * r.Float64(), rise: math.Pow(float64(m.slowest/sampleEvery), r.Float64()), warms: m.warms}
			e.to = i + int(e.rise+r.ExpFloat64()*float64(2*hour))
			if used+e.size < .85 {
				events = append(events, e)
			}
		}
		noise = .5*noise + r.NormFloat64()*m.noise
		left[i] = 1 - used + noise
		if m.unit > 0 {
			left[i] = math.Round(left[i]/m.unit) * m.unit
		}
		if harm(i) == 0 {
			left[i] = max(left[i], .03)
			if m.silent > 0 && i >= silentUntil && r.Float64() < m.silent/float64(hour) {
				silentUntil = i + r.IntN(2*hour)
			}
			if i < silentUntil {
				left[i] = math.NaN()
			}
		}
	}
	return left
}

// shapes are those of the faults: which part of the way is gone after a part of the time. Some have so many steps.
var shapes = []struct {
	name   string
	fallen func(part, steps float64) float64
}{
	{"faster and faster", func(p, _ float64) float64 { return p * p }},
	{"slower and slower", func(p, _ float64) float64 { return math.Pow(p, .7) }},
	{"stairs", func(p, steps float64) float64 { return math.Floor(p*steps) / steps }},
	{"saw", func(p, steps float64) float64 { return p + 2/steps*(p*steps-math.Floor(p*steps)) }}, // a program that cleans up in vain
	{"breaks", func(p, steps float64) float64 {
		return (math.Floor(p*steps) + min(1, 1.5*(p*steps-math.Floor(p*steps)))) / steps
	}},
}

// TestFaultsArePredicted is the gate: 600 faults that take from ten minutes to a day, and 600 ordinary days.
func TestFaultsArePredicted(t *testing.T) {
	testenv.Tier(t, "long")
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	var all []story
	for range 30 {
		for _, m := range machines {
			for _, shape := range shapes {
				steps := float64(20 + r.IntN(60))
				hours, harm := inject(r, func(part float64) float64 { return shape.fallen(part, steps) }, 10*time.Minute, 24*time.Hour)
				all = append(all, story{name: m.name + " " + shape.name, fault: true, left: m.live(r, hours, harm)})
				all = append(all, story{name: "ordinary " + m.name, left: m.live(r, 24, healthy)})
			}
		}
	}
	judge(all, trends).check(t, .85, .70)
	t.Log("for comparison, a line through the last minute:")
	judge(all, func() forecaster { return &lastMinute{} }).check(t, 0, 0)
}
