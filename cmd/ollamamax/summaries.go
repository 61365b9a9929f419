package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

// A large cluster's links and replicas do not fit a terminal, so `network` and `models` summarize them unless they get --all.

// hasManyLinks reports whether there are more links than a small cluster has.
func hasManyLinks(n api.Network) bool {
	// Each node has a link to each other one.
	return len(n.Links) > doctor.SmallCluster*(doctor.SmallCluster-1)
}

// printLinkSummary prints a row for each node, with the worst figures of its links.
func printLinkSummary(w *tabwriter.Writer, n api.Network) {
	var names []string
	from := map[string][]api.Link{}
	for _, l := range n.Links {
		if from[l.From] == nil {
			names = append(names, l.From)
		}
		from[l.From] = append(from[l.From], l)
	}

	fmt.Fprintln(w, "FROM\tPATHS\tROUND TRIP\tLOSS\tBANDWIDTH")
	for _, name := range names {
		var paths []string
		for _, l := range from[name] {
			// Without the relay's name, all relayed links are counted together.
			l.Relay = ""
			path := pathText(l)
			if path == "-" {
				path = "unknown"
			}
			paths = append(paths, path)
		}
		trip, loss, bandwidth := linkFigures(worstOf(from[name]))
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", name, countsText(paths), trip, loss, bandwidth)
	}

	fmt.Fprintln(w, "\nEach figure is the worst of the node's links.\nTo list every link, run `ollamamax network --all`.")
	printMissing(w, n.Missing)
}

// worstOf returns a link that has the worst of each measured figure.
func worstOf(links []api.Link) (worst api.Link) {
	for _, l := range links {
		worst.RoundTrip = max(worst.RoundTrip, l.RoundTrip)
		if l.Loss != nil && (worst.Loss == nil || *l.Loss > *worst.Loss) {
			worst.Loss = l.Loss
		}
		if l.Bandwidth > 0 && (worst.Bandwidth == 0 || l.Bandwidth < worst.Bandwidth) {
			worst.Bandwidth = l.Bandwidth
		}
	}
	return worst
}

// replicasSummary lists the engines that have a model. If there are many, it counts them instead, such as "30 (2 loaded, 1 offline)".
func replicasSummary(m api.Model) string {
	replicas := slices.Concat(m.Replicas, m.InOtherEngines)
	if len(replicas) <= doctor.SmallCluster {
		return replicasText(m)
	}

	var states []string
	for _, r := range replicas {
		if r.AddedByUser {
			states = append(states, "original")
		}

		switch {
		case r.Asleep:
			states = append(states, "asleep")
		case r.Condition == cluster.Dead || r.Down:
			states = append(states, "offline")
		case r.Damaged:
			states = append(states, damageText(r))
		case r.Loaded:
			states = append(states, "loaded")
		}
	}

	if len(states) == 0 {
		return fmt.Sprint(len(replicas))
	}
	return fmt.Sprintf("%d (%s)", len(replicas), countsText(states))
}

// desiredSummary describes where a model should be, with each long list of nodes replaced by its length, such as "2 on 30 nodes".
func desiredSummary(desired *api.Desired) string {
	text := desiredText(desired)
	if desired == nil {
		return text
	}

	for _, nodes := range [][]string{desired.Nodes, desired.Also} {
		if len(nodes) > doctor.SmallCluster {
			text = strings.Replace(text, strings.Join(nodes, ","), fmt.Sprint(len(nodes), " nodes"), 1)
		}
	}
	return text
}

// countsText says how often each word occurs, such as "27 direct, 2 none".
func countsText(words []string) string {
	counts := map[string]int{}
	for _, word := range words {
		counts[word]++
	}

	var parts []string
	for _, word := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprint(counts[word], " ", word))
	}
	return strings.Join(parts, ", ")
}
