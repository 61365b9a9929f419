// Package seeds runs a seeded simulation for one seed or for many, and adds up what the runs have exercised and excused.
//
// A simulation calls One from a test named TestOneSeed, Many from TestManySeeds, and Fixed from its default test.
// One that measures calls Measure and MeasureMany instead.
//
// Start reading at Many.
package seeds

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

var (
	seed  = flag.Uint64("seed", 0, "the seed of TestOneSeed")
	first = flag.Uint64("first", 1, "the first seed of TestManySeeds")
	seeds = flag.Uint64("seeds", 0, "how many seeds TestManySeeds runs")
	logs  = flag.String("logs", os.TempDir(), "the folder in which TestManySeeds keeps the output of failed seeds")
)

// reportPrefix begins the line in which the process of one seed sends its report to Many, as JSON.
const reportPrefix = "report of the seed: "

// report is what one seed has counted. Reached is empty if the seed has ended its test early.
type report struct {
	Reached Reach            `json:"reached"`
	Excused exemption.Counts `json:"excused"`
	Result  json.RawMessage  `json:"result,omitempty"` // see Measure
}

// gcPercent is the GOGC of every seed. A collection changes the order of goroutines, so a replay needs the same value as the search.
const gcPercent = 400

// pin gives a test one thread, a fixed GOGC and a seeded crypto/rand, whatever the environment says.
func pin(t *testing.T, seed uint64) {
	threads := runtime.GOMAXPROCS(1)
	percent := debug.SetGCPercent(gcPercent)
	t.Cleanup(func() {
		runtime.GOMAXPROCS(threads)
		debug.SetGCPercent(percent)
	})
	cryptotest.SetGlobalRandom(t, seed)
}

// Fixed runs some seeds as subtests in this process, with all its threads.
func Fixed(t *testing.T, fixed []uint64, runSeed func(*testing.T, uint64) Reach) {
	total := Reach{}
	var failed []uint64
	for _, seed := range fixed {
		passed := t.Run(fmt.Sprint(seed), func(t *testing.T) { total.Add(runSeed(t, seed)) })
		if !passed {
			failed = append(failed, seed)
		}
	}

	t.Logf("reached:\n%v", total)
	t.Logf("exemptions:\n%v", exemption.Applied())
	t.Logf("%d of %d seeds failed: %v", len(failed), len(fixed), failed)
}

// One runs the seed that the flag -seed names, for Many or as a replay. target is the simulation's name in the Makefile.
func One(t *testing.T, target string, runSeed func(*testing.T, uint64) Reach) {
	reportOne(t, target, func(r *report) { r.Reached = runSeed(t, *seed) })
}

// reportOne calls run, and prints the report that it has filled in.
func reportOne(t *testing.T, target string, run func(*report)) {
	if *seed == 0 {
		t.Skipf("`make %s SEED=7` runs it", target)
	}

	pin(t, *seed)

	// A seed that fails does not return, but its exemptions count too.
	var r report
	defer func() {
		r.Excused = exemption.Applied()
		text, err := json.Marshal(r)
		if err != nil {
			t.Error(err)
		}
		fmt.Printf("%s%s\n", reportPrefix, text)
		t.Logf("exemptions:\n%v", r.Excused)
	}()
	run(&r)
}

// Many runs each seed in a process of its own, so that a panic or a deadlock names its seed and ends no other.
// If at least minSeeds seeds run, they must together reach all the mechanisms.
func Many(t *testing.T, target string, minSeeds uint64, mechanisms []string) {
	if *seeds == 0 {
		t.Skipf("`make %s` runs it", target)
	}

	var (
		mu      sync.Mutex
		total   = Reach{}
		excused = exemption.Counts{}
		failed  []uint64
		crashed int
		cpu     time.Duration
		running errgroup.Group
	)
	running.SetLimit(runtime.GOMAXPROCS(0))
	for seed := *first; seed < *first+*seeds; seed++ {
		running.Go(func() error {
			r, took, err := runProcess(t, target, seed)

			mu.Lock()
			defer mu.Unlock()
			total.Add(r.Reached)
			excused.Add(r.Excused)
			if r.Excused == nil {
				crashed++
			}
			cpu += took
			if err != nil {
				failed = append(failed, seed)
				t.Errorf("seed %d: %v", seed, err)
			} else {
				t.Logf("seed %d: passed in %v", seed, took.Round(10*time.Millisecond))
			}
			return nil
		})
	}
	// The goroutines report their errors to t, and return none.
	_ = running.Wait()

	t.Logf("reached:\n%v", total)
	if *seeds >= minSeeds {
		total.Require(t, mechanisms)
	}

	t.Logf("exemptions:\n%v", excused)
	if crashed > 0 {
		t.Logf("these counts lack %d seeds whose processes crashed", crashed)
	}
	slices.Sort(failed)
	t.Logf("%d of %d seeds failed, in %v of CPU time: %v", len(failed), *seeds, cpu.Round(time.Second), failed)
}

// maxShown is how many bytes of a failed seed's output are printed. Its file has the rest.
const maxShown = 6000

// runProcess runs one seed in a new process of the test binary. If the seed fails, its output is saved in a file.
func runProcess(t *testing.T, target string, seed uint64, flags ...string) (r report, cpu time.Duration, err error) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestOneSeed$", "-test.timeout=10m", fmt.Sprint("-seed=", seed))
	cmd.Args = append(cmd.Args, flags...)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil {
		cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}

	// net/http recovers from a panic in a handler, so only the output shows it.
	if err == nil && bytes.Contains(output, []byte("http: panic serving")) {
		err = errors.New("a server has panicked")
	}

	_, text, _ := bytes.Cut(output, []byte(reportPrefix))
	decodeErr := json.NewDecoder(bytes.NewReader(text)).Decode(&r)
	if err == nil {
		return r, cpu, decodeErr
	}

	file := filepath.Join(*logs, fmt.Sprintf("%s-%d.log", target, seed))
	if err := os.WriteFile(file, output, 0o644); err != nil {
		return r, cpu, err
	}
	return r, cpu, fmt.Errorf("%w; %s has all of this:\n%s", err, file, output[:min(len(output), maxShown)])
}
