package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

func usageCommand() *cobra.Command {
	days := 7
	cmd := showCommand("usage", "Show requests and tokens by day, user, API key and model", noArgs,
		func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
			return f.get(ctx, fmt.Sprintf("/api/v1/usage?days=%d", days))
		}, func(w *tabwriter.Writer, l api.UsageList) {
			anyFallback := slices.ContainsFunc(l.Usage, func(u api.Usage) bool { return u.ToFallback > 0 })
			endLine := func(toFallback any) {
				if anyFallback {
					fmt.Fprint(w, "\t", toFallback)
				}
				fmt.Fprintln(w)
			}
			fmt.Fprint(w, "DAY\tUSER\tKEY\tMODEL\tREQUESTS\tPROMPT TOKENS\tOUTPUT TOKENS\tTIME")
			endLine("SENT TO FALLBACK")
			for _, u := range l.Usage {
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t", u.Day, cmp.Or(u.User, "-"), cmp.Or(u.Key, "-"), u.Model)
				fmt.Fprintf(w, "%d\t%d\t%d\t%s", u.Requests, u.PromptTokens, u.OutputTokens, seconds(time.Duration(u.Took)))
				endLine(u.ToFallback)
			}
			printMissing(w, l.Missing)
		})
	cmd.Flags().Var((*intFlag)(&days), "days", "show this many `DAYS`, including today")
	return cmd
}

func auditCommand() *cobra.Command {
	var refused bool
	cmd := showCommand("audit", "Show the audit log: who changed what, or who was refused", noArgs,
		func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
			path := "/api/v1/audit"
			if refused {
				path += "?refused"
			}
			return f.get(ctx, path)
		}, func(w *tabwriter.Writer, l api.Audit) {
			fmt.Fprintln(w, "TIME\tUSER\tFROM\tNODE\tACTION\tSTATUS")
			for _, d := range l.Entries {
				user := d.User
				if d.Key == "machine" {
					user = "owner of " + d.Node
				}
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d\n",
					d.At.Local().Format(time.DateTime), cmp.Or(user, "-"), d.From, d.Node, cmp.Or(d.What, d.Action), d.Status)
			}
			printMissing(w, l.Missing)
		})
	cmd.Flags().BoolVar(&refused, "refused", false, "show refused requests instead of changes")
	return cmd
}

// printMissing names the nodes that did not respond, and so are missing from a table.
func printMissing(w *tabwriter.Writer, missing []string) {
	if len(missing) > 0 {
		_ = w.Flush() // so that this line does not widen the table's columns
		fmt.Fprintln(w, "\nNo response from: "+strings.Join(missing, ", "))
	}
}
