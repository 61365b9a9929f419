//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// This section plays a household's workloads against a real Ollama, alone and through nodes.
//
//   - day.go: the run and its table.
//   - day_workloads.go, day_client.go: what the clients send, and how.
//   - day_machine.go: an Ollama and a node on simulated hardware.
//   - day_records.go: what has reached the models.

const dayTitle = "An ordinary day"

const dayMethod = `Imitated clients play each workload against a real Ollama 0.41 alone, and at the same time through nodes, all with default settings.
llama.cpp places the models on a simulated GPU of 8 or 12 GiB. A script stands in for its computation, and batches each model's requests
[as the mock engines do](#the-mock-engines). The speeds and lengths are our own choice. The GPU loads an 8B model in 5 s, processes 1,500 prompt
tokens/s, and generates 33 tokens/s for one stream. The NAS has no GPU: it takes 15 s, processes 30 and generates 3.3.
All machines have all models, and each workload runs once, on a new cluster.

The total time is the sum of the seconds that each client waits, without its pauses. Lower is better. Parentheses show the model loads
on all machines. A prompt counts as truncated unless the runner has recorded all its messages.

One node adds up to a quarter of a second to each load, in which it reads the free VRAM. With a second GPU, one request may wait for a load,
because it [measures that GPU](../internal/schedule/README.md#exploration-requests).`

var (
	dayParallel = flag.Int("parallel", 3, "how many `WORKLOADS` of the ordinary day run at once")
	dayBinary   = flag.String("binary", "", "play the ordinary day with another OllamaMax `PROGRAM`, and write no file")
	dayLogs     = flag.String("logs", "", "keep the ordinary day's logs in `FOLDER`")
)

// setup is what the clients of a workload talk to. They use its first machine.
type setup struct {
	name     string
	machines []hardware
	hasNodes bool
}

var (
	ollamaAlone = &setup{name: "Ollama alone", machines: []hardware{pc}}
	oneNode     = &setup{name: "one node", machines: []hardware{pc}, hasNodes: true}
	twoGPUs     = &setup{name: "two GPUs", machines: []hardware{pc, pc}, hasNodes: true}
	gpuAndNAS   = &setup{name: "GPU and NAS", machines: []hardware{pc, nas}, hasNodes: true}

	setups = []*setup{ollamaAlone, oneNode, twoGPUs, gpuAndNAS}
)

// dayResult is the result of one workload on one setup.
type dayResult struct {
	waited                    time.Duration
	loads, prompts, truncated int
}

// chosenDay returns the workloads that a pattern chooses, by their names or by the section's title.
func chosenDay(chosen *regexp.Regexp) []dayWorkload {
	isLeftOut := func(w dayWorkload) bool { return !chosen.MatchString(w.name) && !chosen.MatchString(dayTitle) }
	return slices.DeleteFunc(slices.Clone(dayWorkloads), isLeftOut)
}

// measureDay returns the section's table. If a workload fails, it prints the rows of the others.
func measureDay(ctx context.Context) (string, error) {
	s, err := newStage()
	if err != nil {
		return "", err
	}
	defer s.close()
	if err := installDay(ctx, s.dir); err != nil {
		log.Printf("%q was not measured; it needs a C compiler and `make engine BUILD_OLLAMA=1`: %v", dayTitle, err)
		return "", nil
	}

	chosen := chosenDay(regexp.MustCompile(*only)) // main has checked the pattern
	rows := make([]string, len(chosen))
	errs := make([]error, len(chosen))
	places := make(chan struct{}, max(*dayParallel, 1))
	var running sync.WaitGroup

	// The last workloads take longest.
	for i, w := range slices.Backward(chosen) {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			rows[i], errs[i] = w.measure(ctx, s.dir)
			log.Printf("%s: ended", w.name)
		})
	}
	running.Wait()

	table := "| Workload | Ollama alone, s | One node ÷ Ollama alone | Two GPUs ÷ one node | GPU and NAS ÷ one node | Truncated prompts |\n" +
		"|---|---:|---:|---:|---:|---|\n" + strings.Join(rows, "")
	if err := errors.Join(errs...); err != nil {
		fmt.Print(table)
		return "", err
	}
	return table, nil
}

// measure plays the workload on all setups at the same time, and returns its row of the table.
func (w dayWorkload) measure(ctx context.Context, installed string) (string, error) {
	var homes []*household
	for _, s := range setups {
		h := newHousehold(installed, w, s)
		homes = append(homes, h)
		defer h.stop()
		if err := h.start(ctx); err != nil {
			return "", fmt.Errorf("%s: start %s: %w", w.name, s.name, err)
		}
	}
	sleep(ctx, 5*time.Second) // the nodes exchange their models and hardware

	results := map[*setup]*dayResult{}
	errs := make([]error, len(homes))
	var running sync.WaitGroup
	for i, h := range homes {
		result := &dayResult{}
		results[h.setup] = result
		running.Go(func() {
			defer h.stop()
			if err := h.play(ctx, result); err != nil {
				errs[i] = fmt.Errorf("%s: %s: %w", w.name, h.setup.name, err)
			}
		})
	}
	running.Wait()

	if err := errors.Join(errs...); err != nil {
		return "", err
	}
	return dayRow(w.name, results), nil
}

// dayRow compares one node with Ollama alone, and two nodes with one.
func dayRow(name string, results map[*setup]*dayResult) string {
	var truncated []string
	for _, s := range setups {
		if r := results[s]; r.truncated > 0 {
			truncated = append(truncated, fmt.Sprintf("%s: %d of %d", s.name, r.truncated, r.prompts))
		}
	}

	ratio := func(s, divisor *setup) string {
		return fmt.Sprintf("%.2f (%d)", results[s].waited.Seconds()/results[divisor].waited.Seconds(), results[s].loads)
	}
	return fmt.Sprintf("| %s | %.1f (%d) | %s | %s | %s | %s |\n", name, results[ollamaAlone].waited.Seconds(), results[ollamaAlone].loads,
		ratio(oneNode, ollamaAlone), ratio(twoGPUs, oneNode), ratio(gpuAndNAS, oneNode), cmp.Or(strings.Join(truncated, "; "), "none"))
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
