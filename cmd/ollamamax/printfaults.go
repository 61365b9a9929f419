package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// printFaults prints the open incidents in full, and a line for each of the last closed ones. It also names the nodes that are down without
// an incident, either because they were stopped on purpose or because they have only just gone down.
func printFaults(w *tabwriter.Writer, l api.Faults) {
	open := 0
	for _, f := range l.Faults {
		if f.Ended == nil {
			open++
			fmt.Fprintf(w, "%s (%s, %s)\n", f.What, f.Severity, sinceText(f))
			printEvidence(w, f)
			fmt.Fprintf(w, "  Probable cause: %s.\n  Self-healing:   %s.\n", f.Cause, f.Cluster)
			printRemedies(w, f, l.Remedies)
			fmt.Fprintf(w, "  What to do:     %s.\n\n", f.Advice)
		}
	}

	for _, n := range l.Down {
		fmt.Fprintf(w, "%s is %s.\n", n.Node, n.State)
	}
	if len(l.Down) > 0 {
		fmt.Fprintln(w, "If you did not expect that, run `ollamamax doctor`.")
	} else if open == 0 {
		fmt.Fprintln(w, "No active faults. If something does not work, run `ollamamax doctor`.")
	}

	// A blank line separates the sentences above from what follows. An open fault already ends with one.
	endsWithBlankLine := open > 0 && len(l.Down) == 0
	moreFollows := len(l.Faults) > open || len(l.Coming.Predictions) > 0
	if moreFollows && !endsWithBlankLine {
		fmt.Fprintln(w)
	}
	printPredictions(w, l.Coming)
	printResolvedFaults(w, l.Faults)
}

// printResolvedFaults prints a short table of the faults that have ended, if there are any.
func printResolvedFaults(w *tabwriter.Writer, faults []cluster.Incident) {
	const maxRows = 10
	rows := 0
	for _, f := range faults {
		if f.Ended == nil || rows == maxRows {
			continue
		}

		if rows == 0 {
			fmt.Fprintln(w, "RESOLVED\tDURATION\tFAULT")
		}
		rows++
		fmt.Fprintf(w, "%s\t%s\t%s\n", timeText(*f.Ended), durationText(f.Ended.Sub(f.Began())), f.What)
	}
}

// printEvidence prints the newest signs of a fault, such as the engine's own error.
func printEvidence(w *tabwriter.Writer, f cluster.Incident) {
	// An earlier occurrence may have had another cause.
	var signs []cluster.IncidentEvent
	for _, e := range f.Timeline {
		if e.Text == cluster.FaultAgain {
			signs = nil
		} else if e.Text != cluster.FaultOver {
			signs = append(signs, e)
		}
	}

	const maxSigns = 3
	newest := signs[max(0, len(signs)-maxSigns):]
	for _, sign := range newest {
		fmt.Fprintf(w, "  Evidence:       %s.\n", strings.TrimSuffix(sign.Text, "."))
	}
}

// printRemedies prints the repairs that the cluster has tried or is running for a fault, and those that need approval.
func printRemedies(w *tabwriter.Writer, f cluster.Incident, plans []api.Plan) {
	for _, p := range plans {
		if p.Fault != f.ID {
			continue
		}
		if p.State == "proposed" {
			fmt.Fprintf(w, "  Needs approval: To let the cluster %s, run `ollamamax plans approve %s`.\n", p.What, p.ID)
			continue
		}
		forEarlierOccurrence := p.Since.Before(f.Began())
		if forEarlierOccurrence {
			continue
		}

		switch p.State {
		case "running":
			fmt.Fprintf(w, "  Repair running: %s.\n", p.What)
		case "failed":
			fmt.Fprintf(w, "  Repair failed:  %s.\n", p.What)
		case "done":
			fmt.Fprintf(w, "  Repair tried:   %s.\n", p.What)
		}
	}
}

// printPredictions prints the predicted faults, and how accurate recent predictions were.
func printPredictions(w *tabwriter.Writer, p api.Predictions) {
	if len(p.Predictions) == 0 {
		return
	}

	fmt.Fprintln(w, "Predictions:")
	for _, f := range p.Predictions {
		when := ""
		if !f.Likely.IsZero() {
			when = fmt.Sprintf(" around %s (between %s and %s)", timeText(f.Likely), timeText(f.Earliest), timeText(f.Latest))
		}
		fmt.Fprintf(w, "%s%s\n  Evidence:       %s.\n  Self-healing:   %s.\n  What to do:     %s.\n\n",
			f.What, when, f.Evidence, f.Cluster, f.Advice)
	}

	if p.Scored > 0 {
		fmt.Fprintf(w, "Of the last %d predictions, %d came true.\n\n", p.Scored, p.CameTrue)
	}
}

// sinceText says when the fault began, or came back.
func sinceText(f cluster.Incident) string {
	if f.Began().Equal(f.Since) {
		return "since " + timeText(f.Since)
	}
	return "again since " + timeText(f.Began())
}

// timeText formats a time in the local time zone, with the day if it is not today.
func timeText(t time.Time) string {
	t = t.Local()
	isToday := t.Format(time.DateOnly) == time.Now().Format(time.DateOnly)
	if isToday {
		return t.Format("15:04")
	}
	return t.Format("Jan 2 15:04")
}
