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
	lookEvery   = 30 * time.Second // at what is slow to read: sensors and disks
)

// Engine is the state of the engine beside this node.
type Engine struct {
	cluster.Engine
	Busy    bool   // it serves a client's request
	Crashes int64  // how often an engine that the node started ended by itself
	Ended   string // why it did so last
	Loaded  []cluster.Loaded
	// StuckUntilUnloading is set while an Ollama keeps requests waiting although it does no work. It is a model whose unload helps.
	StuckUntilUnloading string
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
	deps   Deps
	models models
	heat   atomic.Pointer[heat]
	disk   atomic.Pointer[string] // an error since the last sample; nil: none

	told     atomic.Pointer[told]
	evidence atomic.Pointer[map[cluster.FaultClass]time.Time]
}

// told is what this node reports to the others.
type told struct {
	symptoms []cluster.Symptom
	paces    []cluster.Pace
}

// New returns a Watch that knows nothing yet.
func New(deps Deps) *Watch {
	w := &Watch{deps: deps, models: models{known: map[string]*model{}}}
	w.heat.Store(&heat{cooler: math.Inf(1)})
	w.told.Store(&told{})
	w.evidence.Store(&map[cluster.FaultClass]time.Time{})
	return w
}

// Symptoms returns what is wrong now, sorted by class, then model.
func (w *Watch) Symptoms() []cluster.Symptom { return w.told.Load().symptoms }

// Evidence returns when the machine last had evidence for a symptom of a class. A symptom outlives its evidence, some by half an hour.
func (w *Watch) Evidence(class cluster.FaultClass) time.Time { return (*w.evidence.Load())[class] }

// Paces returns how fast the engine generates, sorted by model.
func (w *Watch) Paces() []cluster.Pace { return w.told.Load().paces }

// Cooler returns how many degrees the hottest sensor is below its critical mark. It is infinite if there is no sensor.
func (w *Watch) Cooler() float64 { return w.heat.Load().cooler }

// Speed returns the engine's speed over the last minute as a part of its usual speed, or NaN if that is not known.
func (w *Watch) Speed() float64 { return w.models.speed(time.Now()) }

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	var looking sync.WaitGroup
	defer looking.Wait()
	looking.Go(func() { w.watchHeat(ctx) })
	rules := newRules(&w.models)
	counters, last := readCounters(w.deps.Root), time.Now()
	ticker := periodic.NewTicker(ctx, sampleEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		now, read := time.Now(), readCounters(w.deps.Root)
		s := sample{
			now: now, step: now.Sub(last), engine: w.deps.Engine(), machine: w.deps.Machine(),
			memory: read.since(counters, now.Sub(last), slept(last, now)), heat: *w.heat.Load(), disk: w.disk.Swap(nil),
		}
		counters, last = read, now
		symptoms, evidence := rules.judge(s), maps.Clone(rules.evidence)
		w.evidence.Store(&evidence)
		w.tell(told{symptoms: symptoms, paces: w.models.paces(now)})
	}
}

// slept reports whether the machine slept between two times, or somebody set its clock. Only the wall clock advances during sleep.
func slept(from, to time.Time) bool {
	return (to.Round(0).Sub(from.Round(0)) - to.Sub(from)).Abs() > 5*time.Second
}

// tell publishes a result if it differs from the last one.
func (w *Watch) tell(now told) {
	if last := w.told.Load(); slices.Equal(last.symptoms, now.symptoms) && slices.Equal(last.paces, now.paces) {
		return
	}
	w.told.Store(&now)
	w.deps.Changed()
}
