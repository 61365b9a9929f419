package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

// Each table of `ollamamax top` begins with its short, quickly changing columns, so that these fit a terminal that is 80 characters wide.
// The arrow keys scroll to the rest.

// tokenRate returns the tokens/s of a running request between the last two polls, or since its first token if it is new. Like the
// web UI, it counts a streamed chunk as one token. It returns 0 if the rate is unknown.
func (t *top) tokenRate(r api.Request) float64 {
	poll := &t.requests
	isStale := poll.staleNote() != ""
	if r.State != api.RequestRunning || isStale {
		return 0
	}

	tokens := r.Pieces
	start := r.Since.Add(time.Duration(r.First))
	previous := poll.previous.Requests
	if i := slices.IndexFunc(previous, func(old api.Request) bool { return old.ID == r.ID }); i >= 0 {
		tokens -= previous[i].Pieces
		start = poll.previousAt
	}

	if tokens <= 0 || !poll.receivedAt.After(start) {
		return 0
	}
	return float64(tokens) / poll.receivedAt.Sub(start).Seconds()
}

func rateText(rate float64) string {
	switch {
	case rate == 0:
		return "-"
	case rate < 10:
		return fmt.Sprintf("%.1f", rate)
	}
	return fmt.Sprintf("%.0f", rate)
}

// printLoad prints what each node is doing.
func (t *top) printLoad(w *tabwriter.Writer, nodes []*cluster.Node) {
	// The token rates are summed by the name of the engine. A node's main engine has the node's name.
	rates := map[string]float64{}
	for _, r := range t.requests.value.Requests {
		rates[engineText(r.Node, r.Engine)] += t.tokenRate(r)
	}

	fmt.Fprintln(w, "NAME\tSTATE\tBUSY\tQUEUE\tTOKENS/S\tFREE MEMORY\tLOADED\tENGINE")
	for _, n := range nodes {
		state, _, _ := strings.Cut(doctor.StateText(n, time.Now()), " since ")
		if n.Condition == cluster.Dead {
			fmt.Fprintf(w, "%s\t%s\t-\t-\t-\t-\t-\t-\n", n.Name, state)
			continue
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\t", n.Name, state, slotsText(n.Slots), n.Queue, rateText(rates[n.Name]))
		fmt.Fprintf(w, "%s\t%s\t%s\n", freeMemoryText(n), loadedText(n.Loaded), doctor.DescribeTarget(n.Main()).Short)

		// Each added engine gets a row below its node.
		for e := range n.Targets() {
			if !e.IsMain() {
				fmt.Fprintf(w, "%s\t\t%s\t\t%s\t", e.Name(), slotsText(e.Slots), rateText(rates[e.Name()]))
				fmt.Fprintf(w, "\t%s\t%s\n", loadedText(e.Loaded), doctor.DescribeTarget(e).Short)
			}
		}
	}
}

// freeMemoryText returns the free VRAM of a node with a GPU, and the free RAM of any other.
func freeMemoryText(n *cluster.Node) string {
	memory := n.ForModels()
	if vram := memory.Fast; vram.Total > 0 {
		return cluster.FormatMemory(vram.Free) + " VRAM"
	}
	if ram := cmp.Or(memory.All, n.Memory); ram.Total > 0 {
		return cluster.FormatMemory(ram.Free) + " RAM"
	}
	return "-"
}

func loadedText(loaded []cluster.Loaded) string {
	names := make([]string, len(loaded))
	for i, l := range loaded {
		names[i] = strings.TrimSuffix(l.Name, ":latest")
	}
	return cmp.Or(strings.Join(names, " "), "-")
}

func (t *top) printRequests(w *tabwriter.Writer, requests []api.Request) {
	fmt.Fprintln(w, "NODE\tSTATE\tTOKENS/S\tTIME\tMODEL\tCLIENT\tENTRY NODE\tQUEUED\tFIRST TOKEN\tROUTING REASON")
	for _, r := range requests {
		fmt.Fprintf(w, "%s\t%s\t%s\t", cmp.Or(engineText(r.Node, r.Engine), "-"), requestStateText(r), rateText(t.tokenRate(r)))
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t", durationText(totalTime(r)), r.Model, r.Caller, r.EntryNode)
		fmt.Fprintf(w, "%s\t%s\t%s\n", durationText(time.Duration(r.Waited)), durationText(time.Duration(r.First)), r.Why)
	}
}

func printReplicas(w *tabwriter.Writer, l api.Models) {
	fmt.Fprintln(w, "MODEL\tSIZE\tREPLICAS\tDESIRED")
	for _, m := range l.Models {
		size, _ := sizeAndDigest(m)
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", m.Name, size, replicasSummary(m), desiredSummary(m.Desired))
	}
}

// printOpenFaults prints one line for each active fault, each other node that is down, and each prediction.
func printOpenFaults(w *tabwriter.Writer, l api.Faults) {
	var lines []string
	for _, f := range l.Faults {
		if f.Ended == nil {
			lines = append(lines, fmt.Sprintf("%s (%s, %s)", f.What, f.Severity, sinceText(f)))
		}
	}
	for _, n := range l.Down {
		lines = append(lines, n.Node+" is "+n.State)
	}
	for _, p := range l.Coming.Predictions {
		lines = append(lines, "Predicted: "+p.What)
	}

	fmt.Fprintln(w, cmp.Or(strings.Join(lines, "\n"), "none"))
}
