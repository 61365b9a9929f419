//go:build linux

package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// table shows one kind of figure.
type table struct {
	title, text string
	of          func(figures) float64
	in          func(workload) bool
	compared    bool // with OllamaMax's figure
}

// manualTables have the figures that help a user choose. Only these are published.
var manualTables = []table{
	{"Load balancing", choiceMethod, mean, balancing, true},
	{"Agent sessions: mean time per turn", "Mean seconds per turn. Lower is better.\n\n" + agentsMethod, mean, agents, true},
	{"Agent sessions: slowest turn", "Seconds for the slowest turn of the same workload. Lower is better.", longest, agents, true},
	{"Latency overhead", delayMethod, medianMillis, busyWith(1), false},
	{"Throughput", throughputMethod, perSecond, busyWith(32), true},
	{"Memory per stream", memoryMethod, func(f figures) float64 { return f.memory / 1024 }, slow, false},
}

// detailTables are for developers of the gateway. They are only printed.
var detailTables = []table{
	{"Responses per second, for all numbers of clients", "Higher is better.", perSecond, busy, true},
	{"Microseconds of CPU time per request", "Lower is better.", func(f figures) float64 { return f.cpu * 1e6 }, busy, true},
	{"Milliseconds to a complete response, median", "Lower is better.", medianMillis, busy, false},
	{"Milliseconds to a complete response, 99th percentile", "Lower is better.", func(f figures) float64 { return f.p99 * 1e3 }, busy, false},
}

const (
	choiceMethod = `Mean seconds to a complete response, with three [engines](#the-mock-engines). Lower is better. Each client sends its next request as soon as it
has a response. With "fastest machine alone", the clients talk directly to the fastest engine.

- *Three unequal nodes*: six clients send new prompts of 500 tokens to one model, and request 50 tokens. The engines process 3,000, 1,500
  and 500 prompt tokens/s, and take 10, 20 and 60 ms per token for one stream. The slowest has one slot, and the others have four.
- *One user, unequal nodes*: the same, with one client. The 20 ms engine comes first in every gateway's list, and is on
  OllamaMax's entry node, so a gateway has to find the fastest one.
- *More models than memory*: five clients cycle through three models, with prompts of 200 tokens and responses of 30. All engines are as
  fast as the fastest above, have memory for one model, and take 2 s to load another. Two have four slots, and the third has one.
- *More models than nodes*: the same, with four models.

` + herdCaveat
	delayMethod = `Median milliseconds to a complete response. Lower is better. The engine responds instantly, with 16 tokens if it does not
stream and 64 if it does. With "two nodes", the entry node lacks the model and forwards each request to another node.
With "port 11434", each request first passes the proxy that holds Ollama's port under systemd.`
	throughputMethod = "Complete responses per second from the same engine, with more clients. Higher is better."
	memoryMethod     = "KB of memory that the gateway's processes use per open stream. Lower is better. The engine generates one token per second."
)

func mean(f figures) float64 { return f.mean }

func longest(f figures) float64 { return f.longest }

func medianMillis(f figures) float64 { return f.median * 1e3 }

func perSecond(f figures) float64 { return f.perSecond }

func agents(w workload) bool { return w.name == codingAgents }

func balancing(w workload) bool { return w.choice && !agents(w) }

func slow(w workload) bool { return w.name == slowStreams }

func busy(w workload) bool { return !w.choice && !slow(w) }

func busyWith(clients int) func(workload) bool {
	return func(w workload) bool { return busy(w) && w.clients == clients }
}

// report rewrites the sections whose rows were all measured. The chart follows the load-balancing section.
func report(all results, rounds int) error {
	note := fmt.Sprintf("\nEach figure is the median of %d rounds, after a warm-up round.", rounds)
	for _, t := range manualTables {
		if !all.cover(t.in) {
			continue
		}
		if err := publish(t.title, render(all, []table{t})+note); err != nil {
			return err
		}
	}
	if !all.cover(balancing) {
		return nil
	}
	return os.WriteFile(chartFile, []byte(chart(all)), 0o644)
}

// cover reports whether every workload of a kind was measured.
func (all results) cover(kind func(workload) bool) bool {
	return !slices.ContainsFunc(workloads, func(w workload) bool { return kind(w) && all[w.name] == nil })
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
			columns = slices.DeleteFunc(columns, func(name string) bool {
				return rounds[name] == nil || (name == direct && t.of(rounds[name][0]) == 0)
			})
			for _, name := range columns {
				var values, ratios []float64
				for i, f := range rounds[name] {
					values = append(values, t.of(f))
					ratios = append(ratios, t.of(rounds[ollamamax][i])/t.of(f))
				}
				fmt.Fprintf(&rows, " %s (%s – %s)", number(median(values)), number(slices.Min(values)), number(slices.Max(values)))
				if t.compared && name != direct && !strings.HasPrefix(name, ollamamax) {
					fmt.Fprintf(&rows, ", **× %.2f**", median(ratios))
				}
				rows.WriteString(" |")
			}
			rows.WriteString("\n")
		}
		if rows.Len() > 0 {
			fmt.Fprintf(&s, "\n## %s\n\n%s\n\n| | %s |\n|---|%s\n%s",
				t.title, t.text, strings.Join(columns, " | "), strings.Repeat("---:|", len(columns)), &rows)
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
		if !balancing(w) {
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
		fmt.Fprintf(&s, `<text x="0" y="%d" font-weight="600">Mean response time in seconds, %s</text>`+"\n", y, w.name)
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
			fmt.Fprintf(&s, `<text x="0" y="%d">%s</text><rect%s x="170" y="%d" width="%.0f" height="16" rx="2"/><text x="%.0f" y="%d">%.2f</text>`+"\n",
				y, name, class, y-13, width, 178+width, y, seconds[name])
		}
		y += 36
	}
	return fmt.Sprintf(chartFrame, y-24, &s)
}

const chartFrame = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 640 %d" font-family="system-ui,sans-serif" font-size="14">
<style>text{fill:#1f2328}rect{fill:#9aa4af}.own{fill:#1a7f37}@media(prefers-color-scheme:dark){text{fill:#e6edf3}rect{fill:#6e7681}.own{fill:#3fb950}}</style>
%s</svg>
`
