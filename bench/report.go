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

// tables describes the tables of the report. Each shows one kind of figure.
var tables = []struct {
	title, text string
	of          func(figures) float64
	in          func(workload) bool
	compared    bool // with OllamaMax's figure
}{
	{"Whole answers a second", "More is better.", func(f figures) float64 { return f.perSecond }, busy, true},
	{"Processor time for a request", "Microseconds of the gateway's processes. Less is better.", func(f figures) float64 { return f.cpu * 1e6 }, busy, true},
	{"Milliseconds to a whole answer, median", "Less is better.", func(f figures) float64 { return f.median * 1e3 }, busy, false},
	{"Milliseconds to a whole answer, 99th percentile", "Less is better.", func(f figures) float64 { return f.p99 * 1e3 }, busy, false},
	{"Memory for a stream", "KB that the gateway's processes use for each stream. Less is better.", func(f figures) float64 { return f.memory / 1024 },
		func(w workload) bool { return w.name == slowStreams }, false},
	{"Which machine answers", "Average seconds to a whole answer from three engines. The proxies send each request to the engine with the fewest connections. Less is better.\n\n" +
		"![Seconds to a whole answer](choice.svg)", func(f figures) float64 { return f.mean }, func(w workload) bool { return w.choice && !agents(w) }, true},
	{"A turn of an agent", "Average seconds. Less is better.\n\n" + agentsMethod, func(f figures) float64 { return f.mean }, agents, true},
	{"The longest turn of an agent", "Seconds. Less is better.", func(f figures) float64 { return f.longest }, agents, true},
}

func agents(w workload) bool { return w.name == codingAgents }

func busy(w workload) bool { return !w.choice && w.name != slowStreams }

// report returns the text of docs/benchmarks.md.
func report(all results, rounds int) string {
	kernel, _ := exec.Command("uname", "-r").Output() // the report works without it
	var s strings.Builder
	fmt.Fprintf(&s, `# Benchmarks

    make bench                                     # writes this file
    make bench BENCH='-rounds 1 -only "32 clients"'  # a quick look

Measured on %s on %d cores, Linux %s. Gateways, fake engines and clients share these cores. So **compare the gateways with each other**: the
figures alone say little. Each figure is the median of %d rounds, with the lowest and highest in brackets. × is OllamaMax's figure divided by that gateway's,
within each round.
`, time.Now().Format(time.DateOnly), runtime.NumCPU(), strings.TrimSpace(string(kernel)), rounds)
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
