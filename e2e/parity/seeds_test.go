package parity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

// numbered is a step of either test. It keeps its number when other steps are left out.
type numbered interface {
	fmt.Stringer
	position() int
}

// result is what one play of some steps has shown.
type result struct {
	found   []finding // what the last step has broken
	played  int       // the number of steps
	excuses excuses
}

// player plays steps until one breaks a rule.
type player[S numbered] func(steps []S) result

// summaries has a line for each test that has played seeds. These tests run one after the other.
var summaries []string

func forEachSeed(t *testing.T, test func(t *testing.T, seed int)) {
	var mu sync.Mutex
	var played int
	var failed []int
	t.Cleanup(func() {
		slices.Sort(failed)
		summary := fmt.Sprintf("%s: %d of %d seeds failed", t.Name(), len(failed), played)
		if failed != nil {
			summary += fmt.Sprint(": ", failed)
		}
		summaries = append(summaries, summary)
	})

	for seed := *firstSeed; seed < *firstSeed+*seedCount; seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			t.Parallel()
			t.Cleanup(func() {
				mu.Lock()
				defer mu.Unlock()
				if !t.Skipped() {
					played++
				}
				if t.Failed() {
					failed = append(failed, seed)
				}
			})
			test(t, seed)
		})
	}
}

func printReport() {
	if summaries != nil {
		fmt.Printf("How often each exemption applied:\n%s%s\n", exemption.Applied(), strings.Join(summaries, "\n"))
	}
}

var runnersPortTaken = exemption.New("runners-port-taken",
	"Another program took a runner's port before any rule was broken, so the seed was played again.")

// playUnspoiled runs play in a subtest, whose end stops the programs. A play skips itself if it is spoiled. It is then repeated,
// but never after it has failed or has found a broken rule.
func playUnspoiled(t *testing.T, play func(*testing.T, *result)) result {
	const tries = 3
	var repeats excuses
	for range tries {
		var r result
		isSpoiled := false
		passed := t.Run("play", func(t *testing.T) {
			defer func() { isSpoiled = t.Skipped() }()
			play(t, &r)
		})

		if !passed || r.found != nil || !repeats.excused(runnersPortTaken, isSpoiled) {
			r.excuses = append(r.excuses, repeats...)
			return r
		}
	}

	t.Fatalf("a runner's port was taken in each of %d plays", tries)
	return result{}
}

func TestASpoiledPlayIsRepeatedOnlyIfItHasBrokenNoRule(t *testing.T) {
	for wantPlays, found := range map[int][]finding{1: {{rule: otherStatus}}, 2: nil} {
		plays := 0
		got := playUnspoiled(t, func(t *testing.T, r *result) {
			plays++
			if plays == 1 {
				r.found = found
				t.SkipNow()
			}
		})
		if plays != wantPlays || !slices.Equal(got.found, found) {
			t.Errorf("got %v after %d plays, want %v after %d", got.found, plays, found, wantPlays)
		}
	}
}

// check plays the steps of a seed, and reports the fewest that break a rule. replay has the variables of make that choose the seed.
func check[S numbered](t *testing.T, setup fmt.Stringer, steps []S, replay string, play player[S]) {
	if *onlySteps != "" {
		steps = slices.DeleteFunc(steps, func(s S) bool {
			return !slices.Contains(strings.Split(*onlySteps, ","), strconv.Itoa(s.position()))
		})
	}

	first := play(steps)
	first.excuses.count()
	if first.found == nil {
		return
	}

	found, played := shorten(first.found, steps[:first.played], play)
	t.Error(describe(setup, played, found, replay))
}

// shorten leaves out runs of steps for as long as the same rule breaks without them.
func shorten[S numbered](found []finding, steps []S, play player[S]) ([]finding, []S) {
	left := *replays
	for run := len(steps) - 1; run > 0; run /= 2 {
		for at := 0; at < len(steps)-1 && left > 0; left-- {
			fewer := slices.Concat(steps[:at], steps[min(at+run, len(steps)-1):])
			if again := play(fewer); again.found != nil && again.found[0].rule == found[0].rule {
				found, steps = again.found, fewer[:again.played]
			} else {
				at += run
			}
		}
	}
	return found, steps
}

func describe[S numbered](setup fmt.Stringer, steps []S, found []finding, replay string) string {
	var text strings.Builder
	var numbers []string
	fmt.Fprintf(&text, "%s\n", setup)
	for _, step := range steps {
		fmt.Fprintf(&text, "%d. %s\n", step.position(), step)
		numbers = append(numbers, strconv.Itoa(step.position()))
	}

	for _, f := range found {
		fmt.Fprintf(&text, "BROKEN %s: %s\n", f.rule, f.detail)
	}
	fmt.Fprintf(&text, "To replay: make parity %s STEPS=%s", replay, strings.Join(numbers, ","))
	return text.String()
}
