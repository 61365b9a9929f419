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
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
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

// signal is a metric that leads to a fault when it falls to its limit.
type signal struct {
	class cluster.FaultClass
	// read returns the present value and its limit. The value falls towards the limit.
	read func(Reading) (value, limit float64)
	// valueText and rateText are the format strings of the evidence: one for the current value, and one for its loss per unit of time.
	valueText, rateText string
	format              func(float64) string
}

var signals = [...]signal{
	{
		class:     cluster.OutOfMemory,
		read:      func(r Reading) (value, limit float64) { return r.MemoryFree, r.Memory / 32 },
		valueText: "%s of RAM is free",
		rateText:  "falling by %s",
		format:    memorySize,
	},
	{
		class:     cluster.DiskFull,
		read:      func(r Reading) (value, limit float64) { return r.DiskFree, 1 << 30 },
		valueText: "%s of disk space is free",
		rateText:  "falling by %s",
		format:    size,
	},
	{
		class:     cluster.DiskFull,
		read:      func(r Reading) (value, limit float64) { return r.ModelsFree, 1 << 30 },
		valueText: "%s is free on the disk with the engine's models",
		rateText:  "falling by %s",
		format:    size,
	},
	{
		class:     cluster.Overheating,
		read:      func(r Reading) (value, limit float64) { return r.Cooler, 2 },
		valueText: "Its hottest sensor is %s °C below its critical temperature",
		rateText:  "rising by %s °C",
		format:    twoDigits,
	},
	{
		class:     cluster.Slow,
		read:      func(r Reading) (value, limit float64) { return r.Speed, 0.5 },
		valueText: "Its engine is generating at %s %% of its usual speed",
		rateText:  "falling by %s %%",
		format:    percent,
	},
}

// describe says what the value is.
func (s *signal) describe(value float64) string { return fmt.Sprintf(s.valueText, s.format(value)) }

// evidence says what the value is, and how fast it falls. rate is its fall per second.
func (s *signal) evidence(value, rate float64) string {
	unitName, unitSeconds := timeUnit(value / rate)
	fall := fmt.Sprintf(s.rateText, s.format(rate*unitSeconds))
	return s.describe(value) + ", " + fall + " per " + unitName
}

func memorySize(bytes float64) string { return cluster.FormatMemory(int64(bytes)) }

func size(bytes float64) string { return cluster.FormatSize(int64(bytes)) }

func percent(share float64) string { return twoDigits(100 * share) }

// twoDigits returns a number with about two digits.
func twoDigits(number float64) string {
	if number >= 10 {
		return fmt.Sprintf("%.0f", number)
	}
	return fmt.Sprintf("%.2g", number)
}

// timeUnit returns a unit of time in which the change is easy to imagine.
func timeUnit(secondsLeft float64) (name string, seconds float64) {
	const (
		minute = 60
		hour   = 60 * minute
		day    = 24 * hour
	)

	switch {
	case secondsLeft < 2*hour:
		return "minute", minute
	case secondsLeft < 3*day:
		return "hour", hour
	}
	return "day", day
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
	deps Deps

	// These have an element for each signal.
	outlooks   [len(signals)]outlook // its trend and its open forecast
	detectors  [len(signals)]anomaly.Detector
	lastValues [len(signals)]float64

	anomalies []anomalyEvent     // the oldest first
	scored    []cluster.Forecast // the forecasts that have ended, the oldest first
	sampledAt time.Time

	forecasts atomic.Pointer[[]cluster.Forecast] // the result of Forecasts
	unusual   atomic.Pointer[[]string]           // the result of Unusual
}

// anomalyEvent is a signal that got unusually bad.
type anomalyEvent struct {
	at   time.Time
	text string
}

const (
	anomalyLasts = 15 * time.Minute // how long an anomaly may explain a fault
	maxAnomalies = 5
)

// New returns a Watch with the forecasts in its file.
func New(deps Deps) *Watch {
	w := &Watch{deps: deps}
	if err := atomicfile.ReadJSON(deps.File, &w.scored); err != nil {
		deps.Log.Warn("cannot read the prediction history", "err", err)
		w.scored = nil
	}

	// Only a damaged file has forecasts that have not ended.
	w.scored = slices.DeleteFunc(w.scored, func(f cluster.Forecast) bool { return f.Ended.IsZero() })
	w.scored = w.scored[max(0, len(w.scored)-maxScored):]

	published := w.scored
	w.forecasts.Store(&published)
	w.unusual.Store(&[]string{})
	return w
}

// Unusual says which signals got unusually bad lately, the oldest first. The list must not be changed.
func (w *Watch) Unusual() []string { return *w.unusual.Load() }

// detectAnomaly takes the next value of a signal, and compares it with what is usual for this machine.
func (w *Watch) detectAnomaly(now time.Time, i int, value float64) {
	score := w.detectors[i].Add(value)
	if score >= anomaly.Alert && value < w.lastValues[i] {
		w.anomalies = append(w.anomalies, anomalyEvent{now, signals[i].describe(value) + ", which is unusual"})
	}
	w.lastValues[i] = value
}

// publishAnomalies publishes the anomalies of the last minutes.
func (w *Watch) publishAnomalies(now time.Time) (changed bool) {
	w.anomalies = slices.DeleteFunc(w.anomalies, func(o anomalyEvent) bool { return now.Sub(o.at) > anomalyLasts })
	w.anomalies = w.anomalies[max(0, len(w.anomalies)-maxAnomalies):]

	texts := []string{}
	for _, o := range w.anomalies {
		texts = append(texts, o.text)
	}
	if slices.Equal(texts, w.Unusual()) {
		return false
	}
	w.unusual.Store(&texts)
	return true
}

// Forecasts returns the last forecasts that have ended, the oldest first, and then the present ones. The list must not be changed.
func (w *Watch) Forecasts() []cluster.Forecast { return *w.forecasts.Load() }

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	periodic.Every(ctx, sampleEvery, func() {
		// Round(0) drops the monotonic clock, which stops during a suspend.
		w.sample(time.Now().Round(0), w.deps.Read(ctx))
	})
}

// sample takes the signals of one moment.
func (w *Watch) sample(now time.Time, r Reading) {
	pause := now.Sub(w.sampledAt) - sampleEvery
	if w.sampledAt.IsZero() || pause < sampleEvery {
		pause = 0
	}
	w.sampledAt = now

	var open []cluster.Forecast
	anyScored := false
	for i := range w.outlooks {
		outlook := &w.outlooks[i]
		signal := &signals[i]

		// A pause extends the deadline of a forecast, because nothing fills up while the machine sleeps.
		if !outlook.due.IsZero() {
			outlook.due = outlook.due.Add(pause)
		}

		value, limit := signal.read(r)
		w.detectAnomaly(now, i, value)
		predicted, falls := outlook.trend.add(now, value-limit)
		evidence := func(e estimate) string { return signal.evidence(value, e.rate) }
		ended := outlook.add(now, value-limit, predicted, falls, evidence)

		// A forecast does not count as wrong if the cluster has acted to prevent its fault.
		if ended != nil && (ended.CameTrue || !w.deps.Prevented(ended.Since)) {
			ended.Class = signal.class
			anyScored = true
			w.scored = append(slices.Clone(w.scored), *ended)
			w.deps.Log.Info("a prediction has ended", "fault", ended.Class, "came_true", ended.CameTrue,
				"foreseen", ended.Since, "evidence", outlook.published.Text)
		}

		if outlook.isShown(now) {
			forecast := outlook.published
			forecast.Class = signal.class
			open = append(open, forecast)
		}
	}

	w.scored = w.scored[max(0, len(w.scored)-maxScored):]
	if anyScored {
		if err := atomicfile.WriteJSON(w.deps.File, w.scored); err != nil {
			w.deps.Log.Warn("cannot save the prediction history", "err", err)
		}
	}

	changed := w.publishAnomalies(now)
	all := slices.Concat(w.scored, open)
	if !slices.Equal(all, w.Forecasts()) {
		w.forecasts.Store(&all)
		changed = true
	}
	if changed {
		w.deps.Changed()
	}
}
