package signals

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math"
	"strconv"
	"strings"
	"time"
)

// counters are what Linux has counted since it started. Other systems have none: all are 0.
type counters struct {
	in, out uint64  // pages that came back from swap space, and that went there
	kills   uint64  // programs that the system ended because memory ran out, also that of one container
	misses  uint64  // allocations that stalled because the whole machine, and not only a container, was out of memory
	stalled float64 // seconds in which all programs waited for memory; NaN: not known
}

// memory is how the machine's memory did between two samples.
type memory struct {
	in, out float64 // pages a second
	stalled float64 // share of the time; NaN: not known
	killed  bool
}

func readCounters(root fs.FS) counters {
	c := counters{stalled: math.NaN()}
	text, _ := fs.ReadFile(root, "proc/vmstat") // nil: no Linux
	for line := range bytes.Lines(text) {
		name, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		number := func() uint64 {
			n, _ := strconv.ParseUint(string(value), 10, 64) // 0: Linux writes nothing else
			return n
		}
		switch {
		case string(name) == "pswpin":
			c.in = number()
		case string(name) == "pswpout":
			c.out = number()
		case string(name) == "oom_kill":
			c.kills = number()
		case bytes.HasPrefix(name, []byte("allocstall")):
			c.misses += number()
		}
	}
	text, _ = fs.ReadFile(root, "proc/pressure/memory") // not every Linux has it
	if _, full, ok := bytes.Cut(text, []byte("full ")); ok {
		_, total, _ := bytes.Cut(full, []byte("total="))
		if micros, err := strconv.ParseFloat(string(bytes.TrimSpace(total)), 64); err == nil {
			c.stalled = micros / 1e6
		}
	}
	return c
}

// since compares two readings. After the machine has slept, and if a counter went backwards, it returns nothing.
func (c counters) since(last counters, step time.Duration, slept bool) memory {
	seconds := step.Seconds()
	if slept || seconds <= 0 || c.in < last.in || c.out < last.out || c.kills < last.kills || c.misses < last.misses {
		return memory{stalled: math.NaN()}
	}
	return memory{
		in: float64(c.in-last.in) / seconds, out: float64(c.out-last.out) / seconds, stalled: (c.stalled - last.stalled) / seconds,
		killed: c.kills > last.kills && c.misses > last.misses,
	}
}

// heat describes the machine's temperature. text names the part that is too hot, or is "". cooler is how many degrees the hottest sensor
// is below its critical temperature, and is infinite without a sensor.
type heat struct {
	text   string
	cooler float64
}

const (
	nearCritical  = 2  // degrees below the critical mark
	coolBelow     = 10 // degrees below it: a sensor that never showed this may be connected to nothing
	muchThrottled = 0.25
	throttledFile = "sys/devices/system/cpu/cpu0/thermal_throttle/package_throttle_total_time_ms"
)

// watchHeat looks at sensors and disks until ctx ends. These may be slow to read.
func (w *Watch) watchHeat(ctx context.Context) {
	cool := map[string]bool{} // sensors that have shown a normal temperature
	throttled, last := w.throttled(), time.Now()
	w.look(ctx, func() {
		next := w.hottest(ctx, cool)
		now, at := w.throttled(), time.Now()
		if now-throttled > muchThrottled*at.Sub(last).Seconds() && !slept(last, at) && next.text == "" {
			next.text = "the CPU is thermally throttled"
		}
		throttled, last = now, at
		w.heat.Store(&next)
		w.watchDisk()
	})
}

// look calls do every lookEvery, the first time at once, until ctx ends.
func (w *Watch) look(ctx context.Context, do func()) {
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	for ctx.Err() == nil {
		do()
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

// hottest looks for the sensor that is nearest to its critical mark.
func (w *Watch) hottest(ctx context.Context, cool map[string]bool) heat {
	hottest := heat{cooler: math.Inf(1)}
	all, _ := w.deps.Temperatures(ctx) // some sensors may fail and others not
	for i, t := range all {
		if !(t.Critical >= 50 && t.Critical <= 150 && t.Temperature > 0 && t.Temperature <= 150) { // also NaN: the sensor does not work
			continue
		}
		name, cooler := fmt.Sprintf("%s %d", t.SensorKey, i), t.Critical-t.Temperature
		cool[name] = cool[name] || cooler > coolBelow
		if !cool[name] || cooler >= hottest.cooler {
			continue
		}
		if hottest.cooler = cooler; cooler <= nearCritical {
			hottest.text = fmt.Sprintf("sensor %s is near its critical temperature of %.0f °C", t.SensorKey, t.Critical)
		}
	}
	return hottest
}

// throttled returns for how many seconds the CPU has been thermally throttled. Only Intel CPUs report that.
func (w *Watch) throttled() float64 {
	text, _ := fs.ReadFile(w.deps.Root, throttledFile) // nil: another kind of CPU
	millis, _ := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
	return millis / 1000
}
