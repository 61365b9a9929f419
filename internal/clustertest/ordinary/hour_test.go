package ordinary

import (
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// An hour in which much is slow, and nothing is broken. The last machine is a laptop that sleeps for five minutes. The first one makes a
// backup, which delays its heartbeats by up to eight seconds.
var hour = day{
	load: 2 * minute, known: []string{"m", "other"}, memory: 2,
	cutOff: span{25 * minute, 30 * minute}, busyDisk: span{40 * minute, 50 * minute}, slow: span{42 * minute, 45 * minute},
	requests: slices.Concat(
		every(3*minute, 20, long),
		every(5*minute, 12, short.of("other").later(minute)),
		times(12, short.later(10*minute)),
		times(12, request{words: 20, every: 800 * ms}.later(41*minute)),
		[]request{
			short.of("third").later(14 * minute),
			{at: 24 * minute, words: 40, every: 4 * second},
			{at: 24 * minute, words: 40, every: 4 * second},
			{at: 24 * minute, words: 40, every: 4 * second},
			{at: 43 * minute, words: 20, every: 15 * second},
			{at: 52 * minute, words: 10, every: 100 * ms, first: 4 * minute, prompt: 50_000},
		},
	),
}

func TestAnHourOfOrdinaryDaysMarksNoNodeDeadAndAbortsNoResponse(t *testing.T) {
	testenv.Tier(t, "heavy")
	t.Parallel()
	const machines = 3
	alone := hour.run(t, 0)
	// Chance decides which machines have the models when the hour begins. A rare start costs half as many loads again, so their median counts.
	var runs []outcome
	var loads []int
	for range 3 {
		through := hour.run(t, machines)
		runs, loads = append(runs, through), append(loads, through.loads)
	}
	slices.Sort(loads)
	for _, through := range runs {
		through.loads = loads[1] - len(hour.known) // the laptop sleeps until its models have expired, which the engine alone never does
		compare(t, alone, through, machines)
	}
}
