package main

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/history"
)

func historyCommand() *cobra.Command {
	// Each flag is sent as the query parameter of the same name.
	flags := map[string]*string{}
	fetch := func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
		query := url.Values{}
		for name, value := range flags {
			if *value != "" {
				query.Set(name, *value)
			}
		}

		// Times such as 22:00 are resolved here, because the node may be in another time zone.
		parsed, err := history.ParseQuery(query, time.Now())
		if err != nil {
			return nil, err
		}
		if query.Has("since") {
			query.Set("since", parsed.Since.Format(time.RFC3339))
		}
		if query.Has("until") {
			query.Set("until", parsed.Until.Format(time.RFC3339))
		}

		return f.get(ctx, "/api/v1/history?"+query.Encode())
	}
	cmd := showCommand("history", "Search the finished requests of the whole cluster", listArgs, fetch, printHistory)

	usages := map[string]string{
		"since":  "start at this `TIME`, such as 2h, 7d, 22:00 or 2026-12-24T22:00 (default: a day before the end)",
		"until":  "end at this `TIME` (default: now)",
		"user":   "only requests of this `USER`, or from this address without an API key",
		"model":  "only requests for this `MODEL`",
		"node":   "only requests that this `NODE` has worked on",
		"result": "only this `RESULT`: done, cancelled, rejected, limited, unavailable, failed, or error for the last four",
		"by":     "show totals for each `GROUP`: user, model or node",
		"limit":  "list the newest `N` requests (default 50)",
	}
	for name, usage := range usages {
		flags[name] = cmd.Flags().String(name, "", usage)
	}
	return cmd
}

func printHistory(w *tabwriter.Writer, h api.History) {
	switch {
	case h.Total == 0:
		fmt.Fprintf(w, "No matching requests from %s to %s\n", h.Since.Local().Format(time.Stamp), h.Until.Local().Format(time.Stamp))
	case len(h.Points) > 0:
		printHistoryTotals(w, h.Points)
	default:
		printHistoryEntries(w, h)
	}

	for _, gap := range h.Gaps {
		fmt.Fprintf(w, "Requests sent to %s may be missing: %s\n", gap.Node, gap.Reason)
	}
}

func msText(n int64) string { return durationText(time.Duration(n) * time.Millisecond) }

func printHistoryEntries(w *tabwriter.Writer, h api.History) {
	fmt.Fprintln(w, "STARTED\tUSER\tMODEL\tNODE\tRESULT\tTOKENS IN\tOUT\tCONTEXT\tQUEUED\tLOAD\tPROMPT\tGENERATE\tTOTAL")
	for _, e := range slices.Backward(h.Entries) {
		nodes := cmp.Or(strings.Join(e.Nodes(), ","), "-")
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d\t%d\t%s\t%s\t%s\t%s\t%s\t%s\n",
			e.At.Local().Format(time.Stamp), cmp.Or(e.User, e.Client), cmp.Or(e.Model, "-"), nodes, resultText(&e),
			e.PromptTokens, e.OutputTokens, contextText(int(e.Context)),
			msText(e.QueueMS), msText(e.LoadMS), msText(e.PromptMS), msText(e.GenerateMS), msText(e.TotalMS))
	}

	if h.Total > int64(len(h.Entries)) {
		fmt.Fprintf(w, "\nThe newest %d of %d requests; --limit lists more, and --by user sums them all\n", len(h.Entries), h.Total)
	}
}

// resultText says how a request has ended, and what has happened on its way.
func resultText(e *api.HistoryEntry) string {
	result := e.Result
	if e.Resumes > 0 {
		result += ", resumed"
	}
	if e.FailedNode != "" {
		result += " (" + e.FailedNode + " failed)"
	}
	if e.Pauses > 0 {
		result += ", paused"
	}
	if saved := e.Gains.SavedTokens; saved > 0 {
		result += fmt.Sprintf(", saved %d tokens", saved)
	}
	return result
}

// printHistoryTotals prints a row for each group of --by, beginning with the group that has used the most tokens.
func printHistoryTotals(w *tabwriter.Writer, points []api.HistoryPoint) {
	slices.SortStableFunc(points, func(a, b api.HistoryPoint) int {
		return cmp.Compare(b.PromptTokens+b.OutputTokens, a.PromptTokens+a.OutputTokens)
	})

	fmt.Fprintln(w, "NAME\tREQUESTS\tERRORS\tLOADS\tTOKENS IN\tOUT\tMEAN FIRST TOKEN\tTOKENS/S")
	for _, p := range points {
		speed := "-"
		if p.GenerateMS > 0 {
			speed = fmt.Sprintf("%.1f", 1000*float64(p.TimedTokens)/float64(p.GenerateMS))
		}
		meanFirstToken := msText(p.FirstTokenMS / max(1, p.FirstTokens))
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%s\t%s\n", cmp.Or(p.Group, "-"), p.Requests, p.Errors, p.Loads,
			p.PromptTokens, p.OutputTokens, meanFirstToken, speed)
	}
}
