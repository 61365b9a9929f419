package seeds

import (
	"encoding/json"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// Measure is One for a simulation whose result is a measurement, which must survive being encoded as JSON.
func Measure[T any](t *testing.T, target string, runSeed func(*testing.T, uint64) T) {
	reportOne(t, target, func(r *report) {
		var err error
		r.Result, err = json.Marshal(runSeed(t, *seed))
		if err != nil {
			t.Error(err)
		}
	})
}

// MeasureMany runs each seed in a process of its own, which also gets the given flags. It returns the results in the order of the seeds.
// A seed that fails also fails the test, and its result is missing if it has ended early.
func MeasureMany[T any](t *testing.T, target string, flags ...string) []*T {
	if *seeds == 0 {
		t.Skipf("`make %s` runs it", target)
	}

	results := make([]*T, *seeds)
	times := make([]time.Duration, *seeds)
	var running errgroup.Group
	running.SetLimit(runtime.GOMAXPROCS(0))
	for i := range *seeds {
		running.Go(func() error {
			r, took, err := runProcess(t, target, *first+i, flags...)
			times[i] = took
			if err != nil {
				t.Errorf("seed %d: %v", *first+i, err)
			}
			if r.Result == nil {
				return nil
			}
			return json.Unmarshal(r.Result, &results[i])
		})
	}
	if err := running.Wait(); err != nil {
		t.Fatal(err)
	}

	var cpu time.Duration
	for _, took := range times {
		cpu += took
	}
	t.Logf("%d seeds took %v of CPU time", *seeds, cpu.Round(time.Second))
	return slices.DeleteFunc(results, func(result *T) bool { return result == nil })
}
