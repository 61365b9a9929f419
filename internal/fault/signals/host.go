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

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// counters are what Linux has counted since it started. Other systems have none: all are 0.
type counters struct {
	swapIn, swapOut uint64  // pages that came back from swap space, and that went there
	kills           uint64  // programs that the system ended because memory ran out, also that of one container
	allocStalls     uint64  // allocations that stalled because the whole machine, and not only a container, was out of memory
	stalled         float64 // seconds in which all programs waited for memory; NaN if unknown
}

// memory is how the machine's memory did between two samples.
type memory struct {
	swapIn, swapOut float64 // pages per second
	stalled         float64 // share of the time in which all programs waited for memory; NaN if unknown
	killed          bool    // a program was killed because the whole machine was out of memory
}

// readCounters reads the counters from /proc. It ignores errors, because other systems lack these files, and so do some Linux kernels.
func readCounters(root fs.FS) counters {
	c := counters{stalled: math.NaN()}

	text, _ := fs.ReadFile(root, "proc/vmstat")
	for line := range bytes.Lines(text) {
		name, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		number := func() uint64 {
			n, _ := strconv.ParseUint(string(value), 10, 64)
			return n
		}
		switch {
		case string(name) == "pswpin":
			c.swapIn = number()
		case string(name) == "pswpout":
			c.swapOut = number()
		case string(name) == "oom_kill":
			c.kills = number()
		case bytes.HasPrefix(name, []byte("allocstall")):
			c.allocStalls += number()
		}
	}

	// The last line is like "full avg10=0.00 avg60=0.00 avg300=0.00 total=1234", with the total in microseconds.
	text, _ = fs.ReadFile(root, "proc/pressure/memory")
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
	swapWentBack := c.swapIn < last.swapIn || c.swapOut < last.swapOut
	anyWentBack := swapWentBack || c.kills < last.kills || c.allocStalls < last.allocStalls
	if slept || seconds <= 0 || anyWentBack {
		return memory{stalled: math.NaN()}
	}

	return memory{
		swapIn:  float64(c.swapIn-last.swapIn) / seconds,
		swapOut: float64(c.swapOut-last.swapOut) / seconds,
		stalled: (c.stalled - last.stalled) / seconds,
		killed:  c.kills > last.kills && c.allocStalls > last.allocStalls,
	}
}

// heat describes the machine's temperature.
type heat struct {
	text     string  // names the part that is too hot, if any
	headroom float64 // degrees by which the hottest sensor is below its critical temperature; infinite without a sensor
}

const (
	// A sensor is too hot within nearCritical degrees of its critical temperature.
	nearCritical = 2
	// A sensor counts only once it has been more than coolBelow degrees below that. Otherwise it may be connected to nothing.
	coolBelow = 10
	// A CPU is too hot if it is throttled for more than this share of the time.
	muchThrottled = 0.25
	throttledFile = "sys/devices/system/cpu/cpu0/thermal_throttle/package_throttle_total_time_ms"
)

// watchHeat looks at sensors and disks until ctx ends. These may be slow to read.
func (w *Watch) watchHeat(ctx context.Context) {
	wasCool := map[string]bool{}
	lastThrottled := w.throttledSeconds()
	lastAt := time.Now()

	w.poll(ctx, func() {
		next := w.hottest(ctx, wasCool)

		throttled := w.throttledSeconds()
		now := time.Now()
		isThrottled := throttled-lastThrottled > muchThrottled*now.Sub(lastAt).Seconds()
		if isThrottled && !slept(lastAt, now) && next.text == "" {
			next.text = "the CPU is thermally throttled"
		}
		lastThrottled = throttled
		lastAt = now

		w.heat.Store(&next)
		w.checkDisk()
	})
}

// poll calls do every pollEvery, the first time at once, until ctx ends.
func (w *Watch) poll(ctx context.Context, do func()) {
	do()
	periodic.Every(ctx, pollEvery, do)
}

// hottest looks for the sensor that is nearest to its critical temperature. It records in wasCool which sensors have ever shown
// a normal temperature.
func (w *Watch) hottest(ctx context.Context, wasCool map[string]bool) heat {
	hottest := heat{headroom: math.Inf(1)}

	// The error is ignored, because some sensors may fail while others work.
	all, _ := w.deps.Temperatures(ctx)
	for i, t := range all {
		// A sensor that does not work reports absurd values or NaN.
		isLimitPlausible := t.Critical >= 50 && t.Critical <= 150
		isValuePlausible := t.Temperature > 0 && t.Temperature <= 150
		if !isLimitPlausible || !isValuePlausible {
			continue
		}

		name := fmt.Sprintf("%s %d", t.SensorKey, i)
		headroom := t.Critical - t.Temperature
		wasCool[name] = wasCool[name] || headroom > coolBelow
		if !wasCool[name] || headroom >= hottest.headroom {
			continue
		}

		hottest.headroom = headroom
		if headroom <= nearCritical {
			hottest.text = fmt.Sprintf("sensor %s is near its critical temperature of %.0f °C", t.SensorKey, t.Critical)
		}
	}
	return hottest
}

// throttledSeconds returns for how long the CPU has been thermally throttled. Only Intel CPUs report that, so it is 0 for others.
func (w *Watch) throttledSeconds() float64 {
	text, _ := fs.ReadFile(w.deps.Root, throttledFile)
	millis, _ := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
	return millis / 1000
}
