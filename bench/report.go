//go:build linux

package main

import (
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"
)

// table shows one kind of figure.
type table struct {
	title, text string
	of          func(figures) float64
	in          func(workload) bool
	compared    bool // with OllamaMax's figure
}

// manualTables have the figures that help a person choose. docs/benchmarks.md has only these.
var manualTables = []table{
	{"Which machine answers", choiceMethod, mean, func(w workload) bool { return w.choice && !agents(w) }, true},
	{"A turn of an agent", "Average seconds. Less is better.\n\n" + agentsMethod, mean, agents, true},
	{"The longest turn of an agent", "Seconds. Less is better.", func(f figures) float64 { return f.longest }, agents, true},
	{"What a gateway adds to a request", delayMethod, medianMillis, busyWith(1), false},
	{"Whole answers a second", "The same engine, with more clients. More is better.", perSecond, busyWith(32), true},
	{"Memory for a stream", memoryMethod, func(f figures) float64 { return f.memory / 1024 }, slow, false},
}

// detailTables are for people who work on the gateway. They are only printed.
var detailTables = []table{
	{"Whole answers a second, for all numbers of clients", "More is better.", perSecond, busy, true},
	{"Microseconds of processor time for a request", "Less is better.", func(f figures) float64 { return f.cpu * 1e6 }, busy, true},
	{"Milliseconds to a whole answer, median", "Less is better.", medianMillis, busy, false},
	{"Milliseconds to a whole answer, 99th percentile", "Less is better.", func(f figures) float64 { return f.p99 * 1e3 }, busy, false},
}

const (
	introduction = `# Benchmarks

<!-- Written by make bench: change bench/report.go. -->

This page compares OllamaMax with three proxies. All stand before the same mock engines, which run no model.

%[1]smake bench%[1]s measured it on %[2]s, on %[3]d cores with Linux %[4]s. Gateways, engines and clients
share these cores. So **compare the gateways with each other**: the figures alone say little.

Each figure is the median of %[5]d rounds, with the lowest and the highest in brackets. × is OllamaMax's figure divided by
that gateway's, within each round. The proxies send each request to the engine with the fewest connections.

![Seconds to a whole answer](choice.svg)
`
	choiceMethod = `Average seconds to a whole answer from three engines. Less is better. Each client asks again as soon as it has its answer.

- *Three unequal machines*: six clients ask one model for 50 tokens. The engines take 10, 20 and 60 ms for a token. The
  slowest has two slots, and the others have one.
- *More models than memory*: five clients ask three models in turn, for 30 tokens of 10 ms. Each engine has two slots and
  memory for one model. It takes 2 s to load another.
- *More models than machines*: the same, with four models.`
	delayMethod = `Milliseconds to a whole answer, median. Less is better. The engine answers at once: 16 tokens in one body, or 64 in a stream.
With "a second OllamaMax", the asked machine lacks the model, and passes each request on.`
	memoryMethod = "KB that the gateway's processes use for each stream. Less is better. The engine writes one token a second."
)

func mean(f figures) float64 { return f.mean }

func medianMillis(f figures) float64 { return f.median * 1e3 }

func perSecond(f figures) float64 { return f.perSecond }

func agents(w workload) bool { return w.name == codingAgents }

func slow(w workload) bool { return w.name == slowStreams }

func busy(w workload) bool { return !w.choice && !slow(w) }

func busyWith(clients int) func(workload) bool {
	return func(w workload) bool { return busy(w) && w.clients == clients }
}

// report returns the text of docs/benchmarks.md.
func report(all results, rounds int) string {
	kernel, _ := exec.Command("uname", "-r").Output() // the report works without it
	today := time.Now().Format(time.DateOnly)
	return fmt.Sprintf(introduction, "`", today, runtime.NumCPU(), strings.TrimSpace(string(kernel)), rounds) + render(all, manualTables)
}

// render returns the tables that have results, in Markdown.
func render(all results, tables []table) string {
	var s strings.Builder
	for _, t := range tables {
		var rows strings.Builder
		columns := slices.Clone(gateways)
		for _, w := range workloads {
			rounds := all[w.name]
			if !t.in(w) || rounds == nil {
				continue
			}
			rows.WriteString("| " + w.name + " |")
			columns = slices.DeleteFunc(columns, func(name string) bool { return rounds[name] == nil || name == direct && t.of(rounds[name][0]) == 0 })
			for _, name := range columns {
				var values, ratios []float64
				for i, f := range rounds[name] {
					values = append(values, t.of(f))
					ratios = append(ratios, t.of(rounds[ollamamax][i])/t.of(f))
				}
				fmt.Fprintf(&rows, " %s (%s – %s)", number(median(values)), number(slices.Min(values)), number(slices.Max(values)))
				if t.compared && name != direct && name != ollamamax && name != second {
					fmt.Fprintf(&rows, ", **× %.2f**", median(ratios))
				}
				rows.WriteString(" |")
			}
			rows.WriteString("\n")
		}
		if rows.Len() > 0 {
			fmt.Fprintf(&s, "\n## %s\n\n%s\n\n| | %s |\n|---|%s\n%s", t.title, t.text, strings.Join(columns, " | "), strings.Repeat("---:|", len(columns)), &rows)
		}
	}
	return s.String()
}

// number formats a number with at least three digits.
func number(x float64) string {
	if x >= 100 {
		return fmt.Sprintf("%.0f", x)
	}
	return fmt.Sprintf("%.3g", x)
}

// chart returns an SVG with bars for the workloads about choosing an engine. It works on light and dark pages.
func chart(all results) string {
	var s strings.Builder
	y := 20
	for _, w := range workloads {
		if !w.charted {
			continue
		}
		seconds, most := map[string]float64{}, 0.0
		for name, rounds := range all[w.name] {
			var means []float64
			for _, f := range rounds {
				means = append(means, f.mean)
			}
			seconds[name] = median(means)
			most = max(most, seconds[name])
		}
		fmt.Fprintf(&s, `<text x="0" y="%d" font-weight="600">Seconds to a whole answer, %s</text>`+"\n", y, w.name)
		for _, name := range gateways {
			if seconds[name] == 0 || name == second {
				continue
			}
			y += 24
			class := ""
			if name == ollamamax {
				class = ` class="own"`
			}
			width := 400 * seconds[name] / most
			fmt.Fprintf(&s, `<text x="0" y="%d">%s</text><rect%s x="140" y="%d" width="%.0f" height="16" rx="2"/><text x="%.0f" y="%d">%.2f</text>`+"\n",
				y, name, class, y-13, width, 148+width, y, seconds[name])
		}
		y += 36
	}
	return fmt.Sprintf(chartFrame, y-24, &s)
}

const chartFrame = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 640 %d" font-family="system-ui,sans-serif" font-size="14">
<style>text{fill:#1f2328}rect{fill:#9aa4af}.own{fill:#1a7f37}@media(prefers-color-scheme:dark){text{fill:#e6edf3}rect{fill:#6e7681}.own{fill:#3fb950}}</style>
%s</svg>
`
