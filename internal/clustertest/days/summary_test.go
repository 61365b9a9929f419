package days_test

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"text/tabwriter"
	"time"
)

// figure is a time through the node, divided by the same time with Ollama alone.
type figure struct {
	name     string
	from, to int // it covers the days [from:to]
	time     func(cost) time.Duration
}

var (
	allDays   = figure{"all days", 0, days, totalWait}
	firstDay  = figure{"first day", 0, 1, totalWait}
	laterDays = figure{"later days", 1, days, totalWait}
	longest   = figure{"a person's longest wait", 0, days, longestWait}
)

// gates are the limits for the households in which the node has saved no prompt. A limit of 0 means none.
var gates = []struct {
	figure
	limits distribution
}{
	{allDays, distribution{mean: 1.02, p95: 1.05, worst: 1.15}},
	{firstDay, distribution{}},
	{laterDays, distribution{}},
	{longest, distribution{mean: 1.08, p95: 1.65}},
}

// countGate limits the node's loads, timeouts and truncations in those households, as a multiple of Ollama's.
const countGate = 1.05

// enoughHouseholds is the least number of households whose means, percentiles and counts are judged.
const enoughHouseholds = 100

func totalWait(c cost) time.Duration { return c.Wait }

func longestWait(c cost) time.Duration { return c.Longest }

// ratio returns the figure of one household, or 0 if it has not waited for such a thing.
func (f figure) ratio(r *result) float64 {
	alone := f.time(sumOf(r.Alone[f.from:f.to]))
	if alone == 0 {
		return 0
	}
	return float64(f.time(sumOf(r.Node[f.from:f.to]))) / float64(alone)
}

func (f figure) ofHabit(of habit) figure {
	f.time = func(c cost) time.Duration { return c.ByHabit[of] }
	return f
}

// distribution describes a figure in many households. The mean is geometric.
type distribution struct {
	mean, p95, worst float64
	households       int
	worstSeed        uint64
}

func (f figure) distribution(results []*result) distribution {
	sorted := slices.DeleteFunc(slices.Clone(results), func(r *result) bool { return f.ratio(r) == 0 })
	slices.SortFunc(sorted, func(a, b *result) int { return cmp.Compare(f.ratio(a), f.ratio(b)) })
	n := len(sorted)
	if n == 0 {
		return distribution{}
	}

	var logs float64
	for _, r := range sorted {
		logs += math.Log(f.ratio(r))
	}
	return distribution{
		mean:       math.Exp(logs / float64(n)),
		p95:        f.ratio(sorted[(n*95+99)/100-1]),
		worst:      f.ratio(sorted[n-1]),
		households: n,
		worstSeed:  sorted[n-1].Seed,
	}
}

func (d distribution) String() string {
	if d.households == 0 {
		return "-"
	}
	return fmt.Sprintf("%.3f / %.3f / %.3f (n=%d, seed %d)", d.mean, d.p95, d.worst, d.households, d.worstSeed)
}

// splitBySaved separates the households in which the node has saved a prompt from truncation.
func splitBySaved(results []*result) (judged, saved []*result) {
	for _, r := range results {
		if r.Saved > 0 {
			saved = append(saved, r)
		} else {
			judged = append(judged, r)
		}
	}
	return judged, saved
}

// hasFasterMachine reports whether the means and percentiles leave the household out, because its
// gain must not hide the losses of others.
func (r *result) hasFasterMachine() bool { return r.Kind == fastSecond }

// missedGates returns a line for each gate that the households miss. With too few of them, only the worst is judged.
func missedGates(results []*result) (missed []string) {
	check := func(what string, got, limit float64) {
		if limit > 0 && got > limit {
			missed = append(missed, fmt.Sprintf("%s: got %.3f times that of Ollama alone, want at most %.2f", what, got, limit))
		}
	}

	results, _ = splitBySaved(results)
	for _, g := range gates {
		got := g.distribution(results)
		check(fmt.Sprintf("%s, the wait in seed %d", g.name, got.worstSeed), got.worst, g.limits.worst)
	}

	results = slices.DeleteFunc(results, (*result).hasFasterMachine)
	if len(results) < enoughHouseholds {
		return missed
	}

	for _, g := range gates {
		got := g.distribution(results)
		check(g.name+", the mean", got.mean, g.limits.mean)
		check(g.name+", the 95th percentile", got.p95, g.limits.p95)
	}

	node, alone := totals(results)
	check("the number of loads", float64(node.Loads)/float64(alone.Loads), countGate)
	check("the number of timeouts", float64(node.Timeouts)/float64(alone.Timeouts), countGate)
	check("the number of truncations", float64(node.Truncated)/float64(alone.Truncated), countGate)
	return missed
}

// printSummary prints the figures and the habits of the judged households, and then a row for each kind.
func printSummary(out io.Writer, results []*result) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "\nThe wait through a node, divided by that with Ollama alone: geometric mean / 95th percentile / worst.")
	fmt.Fprintln(w, "Each figure names its number of households and its worst seed. Counts are node : Ollama alone.")

	judged, saved := splitBySaved(results)
	withoutGains := slices.DeleteFunc(slices.Clone(judged), (*result).hasFasterMachine)
	printFigures(w, withoutGains)
	printHabits(w, withoutGains)

	fmt.Fprintln(w, "\nkind\tall days\tlongest wait\tloads\ttimeouts\ttruncated")
	for _, k := range kinds {
		printRow(w, string(k), slices.DeleteFunc(slices.Clone(judged), func(r *result) bool { return r.Kind != k }))
	}
	printRow(w, "any, with a saved prompt", saved)
}

func printRow(w io.Writer, name string, results []*result) {
	if len(results) == 0 {
		return
	}
	node, alone := totals(results)
	fmt.Fprintf(w, "%s\t%v\t%v\t%d : %d\t%d : %d\t%d : %d\n",
		name, allDays.distribution(results), longest.distribution(results),
		node.Loads, alone.Loads, node.Timeouts, alone.Timeouts, node.Truncated, alone.Truncated)
}

func printFigures(w io.Writer, results []*result) {
	fmt.Fprintln(w, "\nwithout a saved prompt or a faster machine\tfigure")
	for _, g := range gates {
		fmt.Fprintf(w, "%s\t%v\n", g.name, g.distribution(results))
	}
}

func printHabits(w io.Writer, results []*result) {
	fmt.Fprintln(w, "\nhabit\tfirst day\tlater days")
	for _, of := range allHabits {
		fmt.Fprintf(w, "%s\t%v\t%v\n", of, firstDay.ofHabit(of).distribution(results), laterDays.ofHabit(of).distribution(results))
	}
}

func totals(results []*result) (node, alone cost) {
	var nodeDays, aloneDays []cost
	for _, r := range results {
		nodeDays = append(nodeDays, r.Node[:]...)
		aloneDays = append(aloneDays, r.Alone[:]...)
	}
	return sumOf(nodeDays), sumOf(aloneDays)
}
