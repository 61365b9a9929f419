//go:build linux

package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

const randomMethod = `
## Random workloads

OllamaMax's mean response time divided by that of another load balancer, on 1,000 simulated clusters. Lower is better.
The scheduler was not tuned on these seeds, and each runs once. The simulation runs each node's real scheduler in virtual
time, without HTTP; the other load balancers are simulated too.

A cluster has 2 to 10 nodes with GPUs or CPUs, and 1 to 4 models, which load in 5 to 60 s and are unloaded after five idle
minutes. It starts cold, and serves chats, agents, RAG and batch jobs for an hour, or in every third case one user for three
hours. Nodes slow down, restart, join late, or are used directly by their owners.

The clairvoyant scheduler knows every speed, cache and response length, and has unlimited memory. It is greedy, so it can be beaten.

`

// randomWorkloads runs the simulation of internal/clustertest/workloads, and returns its section of the report.
func randomWorkloads(ctx context.Context) (string, error) {
	output, err := exec.CommandContext(ctx, "make", "workloads", "FIRST=", "SEEDS=", "NODES=").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("make workloads: %w\n%s", err, output)
	}
	text := randomMethod
	for line := range strings.Lines(string(output)) {
		if strings.HasPrefix(line, "|") {
			text += line
		}
	}
	return text, nil
}
