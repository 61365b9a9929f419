// Package days_test compares what a household waits through a node with what it waits with Ollama alone. A seed draws a PC, its models
// and the household's habits. Three days of them are played on each side, with the fake engine and in virtual time.
//
// The wait is the sum of the requests of people and of their titles, and of each script's duration. Ollama alone gets an
// OLLAMA_CONTEXT_LENGTH that holds every prompt, as if its owner had known them in advance. That puts the node at a
// disadvantage. But one window for all models can also make Ollama alone spill, which lowers the mean, so read the tail and each habit too.
//
// In a fifth of the households, a second node is the entry for the last session of each activity.
//
// A seed does not fix the order of goroutines, so its figures differ a little from run to run.
//
// Start reading at compare, and then at drawHousehold. The gates are in summary_test.go, and replay_test.go checks the fake engine
// against a real Ollama.
package days_test

import (
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest/seeds"
)

var onlyKind = flag.String("kind", "", "the kind of household that every seed plays; by default the kinds take turns")

// fixedSeeds run in every test run, as basic households.
var fixedSeeds = []uint64{1, 2, 3, 4, 5, 6, 7, 8}

func TestAHouseholdNeverWaitsMuchLongerThanWithOllamaAlone(t *testing.T) {
	for _, seed := range fixedSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := compare(t, drawHousehold(seed, basic), io.Discard)
			t.Log(r)
			for _, g := range gates {
				if got := g.ratio(r); g.limits.worst > 0 && got > g.limits.worst {
					t.Errorf("%s: got %.2f times the wait with Ollama alone, want at most %.2f; `make days KIND=basic SEED=%d` replays it",
						g.name, got, g.limits.worst, seed)
				}
			}
		})
	}
}

func TestOneSeed(t *testing.T) {
	seeds.Measure(t, "days", func(t *testing.T, seed uint64) *result {
		r := compare(t, drawHousehold(seed, kindOf(t, seed)), os.Stdout)
		t.Log(r)
		return r
	})
}

func TestManySeeds(t *testing.T) {
	// An unknown kind fails here, and not once for each seed.
	kindOf(t, 0)

	results := seeds.MeasureMany[result](t, "days", "-kind="+*onlyKind)
	for _, r := range results {
		fmt.Println(r)
	}
	printSummary(os.Stdout, results)
	fmt.Printf("\nThe means, percentiles and counts are only measurements, unless %d or more basic households are played.\n", enoughHouseholds)
	for _, miss := range missedGates(results) {
		t.Error(miss)
	}
}

func TestAMeanIsJudgedOnlyInEnoughHouseholds(t *testing.T) {
	for name, tc := range map[string]struct {
		households int
		percent    time.Duration // of the wait with Ollama alone, on the first day
		want       int
	}{
		"no loss":                        {enoughHouseholds, 100, 0},
		"a small loss everywhere":        {enoughHouseholds, 110, 1},
		"a small loss in few households": {enoughHouseholds - 1, 110, 0},
		"a large loss in one household":  {1, 200, 1},
	} {
		r := &result{Kind: basic}
		r.Alone[0].ByHabit = map[habit]time.Duration{allHabits[0]: 100 * time.Second}
		r.Node[0].ByHabit = map[habit]time.Duration{allHabits[0]: tc.percent * time.Second}
		if got := missedGates(slices.Repeat([]*result{r}, tc.households)); len(got) != tc.want {
			t.Errorf("%s: got the missed gates %q, want %d", name, got, tc.want)
		}
	}
}

// result is what the days of one household have cost.
type result struct {
	Seed  uint64     `json:"seed"`
	Kind  kind       `json:"kind"`
	Node  [days]cost `json:"node"`
	Alone [days]cost `json:"alone"`
}

func (r *result) String() string {
	node := sumOf(r.Node[:])
	alone := sumOf(r.Alone[:])
	return fmt.Sprintf("seed %d (%s): first day %.2f, later days %.2f, %d loads against %d, %d truncated",
		r.Seed, r.Kind, firstDay.ratio(r), laterDays.ratio(r), node.Loads, alone.Loads, node.Truncated)
}

// compare plays a household's days on both sides, and writes their requests and loads to trace. A request that fails fails the test.
func compare(t *testing.T, h *household, trace io.Writer) *result {
	r := &result{Seed: h.seed, Kind: h.kind}
	for i, window := range h.windowsByHand() {
		costs := playAlone(t, h, window, trace)
		if i == 0 || sumOf(costs[:]).Wait < sumOf(r.Alone[:]).Wait {
			r.Alone = costs
		}
	}
	if truncated := sumOf(r.Alone[:]).Truncated; truncated > 0 {
		t.Errorf("Ollama alone has truncated %d prompts, want a window that holds them all", truncated)
	}

	r.Node = playThroughNode(t, h, trace)
	return r
}
