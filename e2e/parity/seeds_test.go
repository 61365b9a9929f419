package parity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// numbered is a step of either test. It keeps its number when other steps are left out.
type numbered interface {
	fmt.Stringer
	position() int
}

// player plays steps until one breaks a rule. It returns what that step has broken, and the steps up to it.
type player[S numbered] func(steps []S) (found []finding, played []S)

func forEachSeed(t *testing.T, test func(t *testing.T, seed int)) {
	for seed := *firstSeed; seed < *firstSeed+*seedCount; seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			t.Parallel()
			test(t, seed)
		})
	}
}

// check plays the steps of a seed, and reports the fewest that break a rule. replay has the variables of make that choose the seed.
func check[S numbered](t *testing.T, setup fmt.Stringer, steps []S, replay string, play player[S]) {
	if *onlySteps != "" {
		steps = slices.DeleteFunc(steps, func(s S) bool {
			return !slices.Contains(strings.Split(*onlySteps, ","), strconv.Itoa(s.position()))
		})
	}

	found, played := play(steps)
	if found == nil {
		return
	}

	found, played = shorten(found, played, play)
	t.Error(describe(setup, played, found, replay))
}

// shorten leaves out runs of steps for as long as the same rule breaks without them.
func shorten[S numbered](found []finding, steps []S, play player[S]) ([]finding, []S) {
	left := *replays
	for run := len(steps) - 1; run > 0; run /= 2 {
		for at := 0; at < len(steps)-1 && left > 0; left-- {
			fewer := slices.Concat(steps[:at], steps[min(at+run, len(steps)-1):])
			if again, played := play(fewer); again != nil && again[0].rule == found[0].rule {
				found, steps = again, played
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
