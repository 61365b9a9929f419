// Package days_test compares what a household waits through a node with what it waits with Ollama alone. A seed draws a PC, its models
// and the household's habits. Three days of them are played on each side, with the fake engine and in virtual time.
//
// The wait is the sum of the requests of people and of their titles, and of each script's duration. Ollama has its default settings on
// both sides. A household in which the node has saved a prompt from truncation is counted apart, because reading more takes longer.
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
			for _, miss := range missedGates([]*result{r}) {
				t.Errorf("%s; `make days KIND=basic SEED=%d` replays it", miss, seed)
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
	fmt.Printf("\nThe means, percentiles and counts are only measurements, unless %d or more households are judged.\n", enoughHouseholds)
	for _, miss := range missedGates(results) {
		t.Error(miss)
	}
}

func TestTheGatesJudgeEnoughHouseholdsThatTheNodeHasNotHelped(t *testing.T) {
	for name, tc := range map[string]struct {
		households int
		percent    time.Duration // of the wait with Ollama alone
		saved      int
		want       int
	}{
		"no loss":                         {enoughHouseholds, 100, 0, 0},
		"a small loss everywhere":         {enoughHouseholds, 103, 0, 1},
		"a small loss in few households":  {enoughHouseholds - 1, 103, 0, 0},
		"a large loss in one household":   {1, 116, 0, 1},
		"a large loss for a saved prompt": {1, 200, 1, 0},
	} {
		r := &result{Kind: basic, Saved: tc.saved}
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
	Saved int        `json:"saved"` // prompts of which the model has read more through the node
}

func (r *result) String() string {
	node := sumOf(r.Node[:])
	alone := sumOf(r.Alone[:])
	return fmt.Sprintf("seed %d (%s): %.3f times the wait, %d loads against %d, %d truncated against %d, %d saved",
		r.Seed, r.Kind, allDays.ratio(r), node.Loads, alone.Loads, node.Truncated, alone.Truncated, r.Saved)
}

// compare plays a household's days on both sides, and writes their requests and loads to trace. A request that fails fails the test,
// and so does one of which the model reads less through the node.
func compare(t *testing.T, h *household, trace io.Writer) *result {
	r := &result{Seed: h.seed, Kind: h.kind, Alone: playAlone(t, h, trace), Node: playThroughNode(t, h, trace)}
	for day := range days {
		for id, alone := range r.Alone[day].read {
			switch node := r.Node[day].read[id]; {
			case node > alone:
				r.Saved++
			case node < alone:
				t.Errorf("day %d, %v: the model has read %d tokens through the node, want at least the %d of Ollama alone", day+1, id, node, alone)
			}
		}
	}
	return r
}
