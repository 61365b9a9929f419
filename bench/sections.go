//go:build linux

package main

import (
	"context"
	"fmt"
	"log"
	"os/exec"
	"regexp"
	"strings"
)

// section is a part of the report that is measured once, and not in rounds.
type section struct {
	title, method string
	table         func(context.Context) (string, error) // returns "" if this machine cannot measure it
	// isolated marks sections that run in the network namespace. The others need the network or root.
	isolated bool
}

var sections = []section{
	{title: dayTitle, method: dayMethod, table: measureDay, isolated: true},
	{title: "Background jobs", method: jobsMethod, table: measureJobs, isolated: true},
	{title: "Random workloads", method: randomMethod, table: printedBy("workloads", "FIRST=910001", "SEEDS=90", "NODES=")},
	{title: "Idle nodes", method: idleMethod, table: printedBy("idle")},
}

const randomMethod = `OllamaMax's mean response time divided by that of another load balancer, on 90 simulated clusters. Lower is better.
The scheduler was tuned on other seeds. Each runs once, and the worst cases vary from run to run. The simulation runs each node's real
scheduler in virtual time, without HTTP; the other load balancers are simulated too.

A cluster has 2 to 10 nodes with GPUs or CPUs, and 1 to 4 models, which load in 5 to 60 s and are unloaded after five idle
minutes. It starts cold, and serves chats, agents, RAG and batch jobs for an hour, or in every third case one user for three
hours. Nodes slow down, restart, join late, or are used directly by their owners, whose own requests are not in the mean.

Two thirds of the GPUs have four slots that share one batch, as with Ollama 0.41, and the other machines have one slot. Four streams
take 1.1 to 2.5 times as long as one. That is the range of llama-batched-bench in [llama.cpp's own
benchmarks](https://github.com/ggml-org/llama.cpp/tree/master/benches), from a dense model to mixtures of experts, on a DGX Spark and
an M2 Ultra. Prompts are processed one at a time, and meanwhile each stream gets one token for every 2,048 prompt tokens.

With a limit, the proxy knows each engine's slots and queues the rest. Sticky sessions keep a conversation on its first node.
The fastest machine alone gets every request while it is on. The model-aware router is a simple one, written for this simulation.
The clairvoyant scheduler knows every speed, cache and response length, and has unlimited memory. It is greedy, so it can be beaten.`

const idleMethod = `Three nodes run on a LAN, each beside a real Ollama with one model, and nobody uses them. Each figure is the median of three
minutes. Wake-ups are the voluntary context switches of all threads, and traffic includes the Ethernet headers. mDNS is off.`

// matches reports whether the section is chosen. Only the ordinary day can be chosen in part, by the names of its rows.
func (s section) matches(chosen *regexp.Regexp) bool {
	if s.title == dayTitle {
		return len(chosenDay(chosen)) > 0
	}
	return chosen.MatchString(s.title)
}

// measure prints the section, and with write also puts it on the page.
func (s section) measure(ctx context.Context, write bool) error {
	table, err := s.table(ctx)
	if err != nil || table == "" {
		return err
	}
	markdown := fmt.Sprintf("\n## %s\n\n%s\n\n%s", s.title, s.method, table)
	fmt.Print(markdown)
	if !write {
		return nil
	}
	return publish(s.title, markdown)
}

// printedBy returns a function that runs make, and returns the table in its output.
func printedBy(args ...string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		output, err := exec.CommandContext(ctx, "make", args...).CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("make %s: %w\n%s", args[0], err, output)
		}
		var table string
		for line := range strings.Lines(string(output)) {
			if strings.HasPrefix(line, "|") {
				table += line
			}
		}
		if table == "" {
			log.Printf("a section was not measured; `make %s` says what it needs", args[0])
		}
		return table, nil
	}
}
