// Package signals notices what is wrong with this machine and its engine, and measures how fast the engine generates.
//
// It only reports: it repairs nothing, and does not compare this machine with others. It sends no prompts to the engine.
//
// Slow does not mean broken: a loading model, a busy engine or a backup is not a symptom. Most rules therefore need evidence that lasts,
// and some compare with what was normal here, such as an engine that has responded before. Texts and lists change seldom, because each
// change is sent to all nodes.
//
// Start reading at rules.judge.
package signals

import (
	"context"
	"io/fs"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shirou/gopsutil/v4/sensors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	sampleEvery = time.Second
	pollEvery   = 30 * time.Second // for sensors and disks, which are slow to read
)

// Engine is the state of the engine beside this node.
type Engine struct {
	cluster.Engine
	Busy    bool   // it serves a client's request
	Crashes int64  // how often an engine that the node started ended by itself
	Ended   string // why it did so last
	Loaded  []cluster.Loaded
}

// Deps is what a Watch needs.
type Deps struct {
	Engine  func() Engine
	Machine func() cluster.Machine
	// Root is the root of the file system, for Linux's /proc and /sys.
	Root fs.FS
	// Temperatures reads the machine's sensors.
	Temperatures func(context.Context) ([]sensors.TemperatureStat, error)
	// OpenForWriting opens a file of the node for writing, and changes nothing.
	OpenForWriting func() error
	// Changed is called when Symptoms or Paces has a new result. It must not block.
	Changed func()
}

// Watch watches this machine. It is safe for concurrent use.
type Watch struct {
	deps      Deps
	models    models
	heat      atomic.Pointer[heat]
	diskError atomic.Pointer[string] // a disk's error since the last sample, or nil

	report   atomic.Pointer[report]
	evidence atomic.Pointer[map[cluster.FaultClass]time.Time]
}

// report is what this node reports to the others.
type report struct {
	symptoms []cluster.Symptom
	paces    []cluster.Pace
}

// New returns a Watch that knows nothing yet.
func New(deps Deps) *Watch {
	w := &Watch{deps: deps, models: models{known: map[string]*model{}}}
	w.heat.Store(&heat{headroom: math.Inf(1)})
	w.report.Store(&report{})
	w.evidence.Store(&map[cluster.FaultClass]time.Time{})
	return w
}

// Symptoms returns what is wrong now, sorted by class, then model.
func (w *Watch) Symptoms() []cluster.Symptom { return w.report.Load().symptoms }

// Evidence returns when the machine last had evidence for a symptom of a class. A symptom outlives its evidence, some by half an hour.
func (w *Watch) Evidence(class cluster.FaultClass) time.Time { return (*w.evidence.Load())[class] }

// Paces returns how fast the engine generates, sorted by model.
func (w *Watch) Paces() []cluster.Pace { return w.report.Load().paces }

// ThermalHeadroom returns how many degrees the hottest sensor is below its critical mark. It is infinite if there is no sensor.
func (w *Watch) ThermalHeadroom() float64 { return w.heat.Load().headroom }

// Speed returns the engine's speed over the last minute as a part of its usual speed, or NaN if that is not known.
func (w *Watch) Speed() float64 { return w.models.speed(time.Now()) }

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	var polling sync.WaitGroup
	defer polling.Wait()
	polling.Go(func() { w.watchHeat(ctx) })

	rules := newRules(&w.models)
	lastCounters := readCounters(w.deps.Root)
	lastAt := time.Now()

	ticker := periodic.NewTicker(ctx, sampleEvery)
	defer ticker.Stop()
	for ticker.Wait(ctx) {
		now := time.Now()
		step := now.Sub(lastAt)
		counters := readCounters(w.deps.Root)
		s := sample{
			now:       now,
			step:      step,
			engine:    w.deps.Engine(),
			machine:   w.deps.Machine(),
			memory:    counters.since(lastCounters, step, slept(lastAt, now)),
			heat:      *w.heat.Load(),
			diskError: w.diskError.Swap(nil),
		}
		lastCounters = counters
		lastAt = now

		symptoms := rules.judge(s)
		evidence := maps.Clone(rules.evidence)
		w.evidence.Store(&evidence)
		w.publish(report{symptoms: symptoms, paces: w.models.paces(now)})
	}
}

// slept reports whether the machine slept between two times, or somebody set its clock. Only the wall clock advances during sleep.
func slept(from, to time.Time) bool {
	wall := to.Round(0).Sub(from.Round(0))
	monotonic := to.Sub(from)
	return (wall - monotonic).Abs() > 5*time.Second
}

// publish stores a report and announces it, if it differs from the last one.
func (w *Watch) publish(next report) {
	last := w.report.Load()
	if slices.Equal(last.symptoms, next.symptoms) && slices.Equal(last.paces, next.paces) {
		return
	}
	w.report.Store(&next)
	w.deps.Changed()
}
