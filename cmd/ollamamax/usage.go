package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func usageCommand() *cobra.Command {
	days := 7
	fetch := func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
		return f.get(ctx, fmt.Sprintf("/api/v1/usage?days=%d&gains", days))
	}

	var list api.UsageList
	printTable := func(w *tabwriter.Writer, l api.UsageList) {
		list = l
		printUsage(w, l)
	}
	cmd := showCommand("usage", "Show requests and tokens by day, user, API key and model", noArgs, fetch, printTable)

	// The quotas and the gains go to standard error, so that a script which reads the table finds no other rows. They need a terminal
	// there, because cron mails whatever a job writes to it.
	cmd.PostRun = func(cmd *cobra.Command, _ []string) {
		if isTerminal(cmd.ErrOrStderr()) {
			printQuotas(cmd.ErrOrStderr(), list.Quotas)
			printGains(cmd.ErrOrStderr(), list.Gains)
		}
	}
	cmd.Flags().Var((*intFlag)(&days), "days", "show this many `DAYS`, including today")
	return cmd
}

func printUsage(w *tabwriter.Writer, l api.UsageList) {
	defer printMissing(w, l.Missing)
	if len(l.Usage) == 0 {
		fmt.Fprintln(w, "No requests in this period; --days sets its length")
		return
	}

	// The last column is shown only if a fallback provider has been used.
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
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t", u.Day, cmp.Or(u.User, u.Client, "-"), cmp.Or(u.Key, "-"), u.Model)
		fmt.Fprintf(w, "%d\t%d\t%d\t%s", u.Requests, u.PromptTokens, u.OutputTokens, durationText(time.Duration(u.Took)))
		endLine(u.ToFallback)
	}
}

// printQuotas prints how much of each daily quota is used. The table cannot tell that: see api.Quota.
func printQuotas(w io.Writer, quotas []api.Quota) {
	if len(quotas) > 0 {
		fmt.Fprintln(w, "\nDaily quotas, which reset at midnight UTC:")
	}
	for _, q := range quotas {
		whose := "all keys"
		if q.Key != "" {
			whose = "key " + q.Key
		}
		fmt.Fprintf(w, "  %s, %s: %d of %s\n", q.User, whose, q.Used, q.Limit)
	}
}

// printGains prints what OllamaMax has gained over Ollama alone. It prints nothing if gains is nil.
func printGains(w io.Writer, gains *api.WeeklyGains) {
	if gains == nil {
		return
	}

	total := gains.Total
	fmt.Fprintln(w, "\nIn the last 7 days:")
	fmt.Fprintln(w, "  Long prompts that were saved from truncation:", total.LongPrompts)
	if total.SavedTokens > 0 {
		fmt.Fprintln(w, "  Prompt tokens that Ollama alone would have processed again:", total.SavedTokens)
	}
	if gains.Nodes > 1 || total.Failovers > 0 {
		fmt.Fprintln(w, "  Responses that survived a failure:", total.Failovers)
	}
	if gains.Nodes > 1 || total.OtherNodes > 0 {
		fmt.Fprintln(w, "  Requests that another node served:", total.OtherNodes)
	}

	for _, gap := range gains.Gaps {
		fmt.Fprintf(w, "Requests sent to %s may be missing: %s\n", gap.Node, gap.Reason)
	}
}

func auditCommand() *cobra.Command {
	var refused bool
	fetch := func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
		path := "/api/v1/audit"
		if refused {
			path += "?refused"
		}
		return f.get(ctx, path)
	}

	cmd := showCommand("audit", "Show the audit log: who changed what, or who was refused", noArgs, fetch, printAudit)
	cmd.Flags().BoolVar(&refused, "refused", false, "show refused requests instead of changes")
	return cmd
}

func printAudit(w *tabwriter.Writer, l api.Audit) {
	fmt.Fprintln(w, "TIME\tUSER\tFROM\tNODE\tACTION\tSTATUS")
	for _, e := range l.Entries {
		// The user who runs a node's machine needs no API key, and is recorded as MachineKey.
		user := e.User
		if e.Key == cluster.MachineKey {
			user = "owner of " + e.Node
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d\n",
			e.At.Local().Format(time.DateTime), cmp.Or(user, "-"), e.From, e.Node, cmp.Or(e.What, e.Action), e.Status)
	}
	printMissing(w, l.Missing)
}

// printMissing names the nodes that did not respond, and so are missing from a table.
func printMissing(w *tabwriter.Writer, missing []string) {
	if len(missing) > 0 {
		// The table is flushed first, so that this line does not widen its columns.
		_ = w.Flush()
		fmt.Fprintln(w, "\nNo response from: "+strings.Join(missing, ", "))
	}
}
