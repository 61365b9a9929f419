// Package predict predicts faults. Each node watches its own signals: free memory and disk space, its hottest sensor, and the speed of
// its engine. If a signal falls steadily towards its limit, the node tells the others when the limit will be reached. Later it checks
// whether that came true.
//
// It also notices when a signal suddenly gets unusually bad, which no trend shows. That alone is not a fault, but it is reported as a
// clue to the cause of one.
//
// The package repairs nothing. A step is not a trend: a model that is loaded takes much memory and then no more, a download ends, and a
// machine that works stays warm. So a forecast needs a steady fall over at least ten minutes, most of the way to the limit.
// TestFaultsArePredicted says how good such forecasts are.
//
// Start reading at trend, which is a pure function of the past values, then outlook.
package predict

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/anomaly"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// maxScored is how many forecasts that have ended are remembered.
const maxScored = 20

// Reading has the signals of this machine. NaN means unknown.
type Reading struct {
	Memory, MemoryFree   float64 // bytes
	DiskFree, ModelsFree float64 // bytes, on the disk with the node's data, and on the one with the engine's models if that is another one
	Cooler               float64 // degrees by which the hottest sensor is below its critical mark
	Speed                float64 // of the engine, as a part of its usual speed
}

// signal is something that has a limit.
type signal struct {
	class cluster.FaultClass
	// read returns the present value and its limit. The value falls towards the limit.
	read func(Reading) (value, limit float64)
	// has and loses are the format strings of the evidence: one for the current value, and one for its loss per unit of time.
	has, loses string
	format     func(float64) string
}

var signals = [...]signal{
	{
		cluster.OutOfMemory, func(r Reading) (float64, float64) { return r.MemoryFree, r.Memory / 32 },
		"%s of RAM is free", "falling by %s", size,
	},
	{
		cluster.DiskFull, func(r Reading) (float64, float64) { return r.DiskFree, 1 << 30 },
		"%s of disk space is free", "falling by %s", size,
	},
	{
		cluster.DiskFull, func(r Reading) (float64, float64) { return r.ModelsFree, 1 << 30 },
		"%s is free on the disk with the engine's models", "falling by %s", size,
	},
	{
		cluster.Overheating, func(r Reading) (float64, float64) { return r.Cooler, 2 },
		"Its hottest sensor is %s °C below its critical temperature", "rising by %s °C", short,
	},
	{
		cluster.Slow, func(r Reading) (float64, float64) { return r.Speed, 0.5 },
		"Its engine is generating at %s %% of its usual speed", "falling by %s %%", percent,
	},
}

// state says what the value is.
func (s *signal) state(value float64) string { return fmt.Sprintf(s.has, s.format(value)) }

// evidence says what the value is, and how much it falls in a second.
func (s *signal) evidence(value, rate float64) string {
	each, seconds := unit(value / rate)
	return s.state(value) + ", " + fmt.Sprintf(s.loses, s.format(rate*seconds)) + " per " + each
}

func size(bytes float64) string { return cluster.FormatSize(int64(bytes)) }

func percent(share float64) string { return short(100 * share) }

// short returns a number with about two digits.
func short(number float64) string {
	if number >= 10 {
		return fmt.Sprintf("%.0f", number)
	}
	return fmt.Sprintf("%.2g", number)
}

// unit returns a unit of time in which the change is easy to imagine.
func unit(left float64) (name string, seconds float64) {
	switch {
	case left < 2*60*60:
		return "minute", 60
	case left < 3*24*60*60:
		return "hour", 60 * 60
	}
	return "day", 24 * 60 * 60
}

// Deps is what a Watch needs.
type Deps struct {
	Log *slog.Logger
	// File keeps finished forecasts across restarts.
	File string
	// Read returns the signals now.
	Read func(context.Context) Reading
	// Prevented reports whether the cluster has acted since that time to prevent a predicted fault.
	Prevented func(since time.Time) bool
	// Changed is called when Forecasts has a new result. It must not block.
	Changed func()
}

// Watch watches this machine. It is safe for concurrent use.
type Watch struct {
	deps     Deps
	outlooks [len(signals)]outlook
	usual    [len(signals)]anomaly.Detector
	before   [len(signals)]float64 // the last values
	oddities []oddity              // the oldest first
	scored   []cluster.Forecast    // the oldest first
	last     time.Time
	told     atomic.Pointer[[]cluster.Forecast]
	unusual  atomic.Pointer[[]string]
}

// oddity is a signal that got unusually bad.
type oddity struct {
	at   time.Time
	text string
}

const (
	oddFor  = 15 * time.Minute // is how long it may explain a fault
	maxOdds = 5
)

// New returns a Watch with the forecasts in its file.
func New(deps Deps) *Watch {
	w := &Watch{deps: deps}
	if err := atomicfile.ReadJSON(deps.File, &w.scored); err != nil {
		deps.Log.Warn("cannot read the prediction history", "err", err)
		w.scored = nil
	}
	w.scored = slices.DeleteFunc(w.scored, func(f cluster.Forecast) bool { return f.Ended.IsZero() }) // from a damaged file
	w.scored = w.scored[max(0, len(w.scored)-maxScored):]
	told := w.scored
	w.told.Store(&told)
	w.unusual.Store(&[]string{})
	return w
}

// Unusual says which signals got unusually bad lately, the oldest first. The list must not be changed.
func (w *Watch) Unusual() []string { return *w.unusual.Load() }

// compare takes the next value of a signal, and compares it with what is usual for this machine.
func (w *Watch) compare(now time.Time, i int, value float64) {
	if w.usual[i].Add(value) >= anomaly.Alert && value < w.before[i] {
		w.oddities = append(w.oddities, oddity{now, signals[i].state(value) + ", which is unusual"})
	}
	w.before[i] = value
}

// tellUnusual publishes the oddities of the last minutes.
func (w *Watch) tellUnusual(now time.Time) (changed bool) {
	w.oddities = slices.DeleteFunc(w.oddities, func(o oddity) bool { return now.Sub(o.at) > oddFor })
	w.oddities = w.oddities[max(0, len(w.oddities)-maxOdds):]
	texts := []string{}
	for _, o := range w.oddities {
		texts = append(texts, o.text)
	}
	if slices.Equal(texts, w.Unusual()) {
		return false
	}
	w.unusual.Store(&texts)
	return true
}

// Forecasts returns the last forecasts that have ended, the oldest first, and then the present ones. The list must not be changed.
func (w *Watch) Forecasts() []cluster.Forecast { return *w.told.Load() }

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	ticker := time.NewTicker(sampleEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			w.sample(time.Now().Round(0), w.deps.Read(ctx)) // wall-clock time, because the monotonic clock stops during a suspend
		}
	}
}

// sample takes the signals of one moment.
func (w *Watch) sample(now time.Time, r Reading) {
	pause := now.Sub(w.last) - sampleEvery
	if w.last.IsZero() || pause < sampleEvery {
		pause = 0
	}
	w.last = now
	all, ended := []cluster.Forecast{}, false
	for i := range w.outlooks {
		o, of := &w.outlooks[i], &signals[i]
		if !o.due.IsZero() {
			o.due = o.due.Add(pause) // nothing fills up while the machine sleeps
		}
		value, limit := of.read(r)
		w.compare(now, i, value)
		f, falls := o.trend.add(now, value-limit)
		over := o.add(now, value-limit, f, falls, func(f estimate) string { return of.evidence(value, f.rate) })
		if over != nil && (over.CameTrue || !w.deps.Prevented(over.Since)) {
			over.Class, ended = of.class, true
			w.scored = append(slices.Clone(w.scored), *over)
			w.deps.Log.Info("a prediction has ended", "fault", over.Class, "came_true", over.CameTrue,
				"foreseen", over.Since, "evidence", o.told.Text)
		}
		if o.shown(now) {
			told := o.told
			told.Class = of.class
			all = append(all, told)
		}
	}
	w.scored = w.scored[max(0, len(w.scored)-maxScored):]
	if ended {
		if err := atomicfile.WriteJSON(w.deps.File, w.scored); err != nil {
			w.deps.Log.Warn("cannot save the prediction history", "err", err)
		}
	}
	changed := w.tellUnusual(now)
	if all = slices.Concat(w.scored, all); !slices.Equal(all, w.Forecasts()) {
		w.told.Store(&all)
		changed = true
	}
	if changed {
		w.deps.Changed()
	}
}
