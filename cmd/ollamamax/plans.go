package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

func plansCommand() *cobra.Command {
	cmd := listCommand("plans", "Show the repairs and replica changes that the cluster runs or proposes", "/api/v1/plans", printPlans)
	const oneID = "one ID from `ollamamax plans`"
	cmd.AddCommand(
		actionCommand("approve ID", "Approve a proposed plan", 1, oneID, approvePlan),
		actionCommand("cancel ID",
			"Reject a proposed plan, stop a replication, or resume routing to a node that self-healing has paused; "+
				"a restart or reload in progress still completes",
			1, oneID, cancelPlan),
	)
	return cmd
}

func approvePlan(ctx context.Context, c *api.Client, args []string) (string, error) {
	_, err := c.Do(ctx, http.MethodPost, "/api/v1/plans/"+url.PathEscape(args[0])+"/approve", nil)
	return "approved; `ollamamax plans` shows its progress", err
}

func cancelPlan(ctx context.Context, c *api.Client, args []string) (string, error) {
	var done api.CancelledPlan
	err := c.Call(ctx, http.MethodPost, "/api/v1/plans/"+url.PathEscape(args[0])+"/cancel", nil, &done)
	return cmp.Or(done.Message, "cancelled; the cluster will not try this again for an hour"), err
}

func printPlans(w *tabwriter.Writer, l api.Plans) {
	if len(l.Plans) == 0 {
		fmt.Fprintln(w, "No plans: the cluster has nothing to do")
		return
	}

	fmt.Fprintln(w, "ID\tSTATE\tACTION\tREASON\tSINCE")
	notes := ""
	replicationFailed := false
	for _, p := range l.Plans {
		if p.Error != "" {
			oneLine := strings.Join(strings.Fields(p.Error), " ")
			notes += "\n" + p.ID + ": " + oneLine
			// A plan for a fault is a repair, which is not retried.
			if p.Fault == "" {
				replicationFailed = true
			}
		}
		if p.Size > 0 {
			p.State += ", " + fractionText(p.Have, p.Size)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", p.ID, p.State, p.What, p.Why, p.Since.Local().Format(time.TimeOnly))
	}

	if notes != "" {
		fmt.Fprintln(w, notes)
	}
	if replicationFailed {
		fmt.Fprintln(w, "The cluster retries failed replications automatically.")
	}

	// A blank line stands before the first proposal.
	gap := "\n"
	for _, p := range l.Plans {
		if p.State == "proposed" {
			fmt.Fprintf(w, "%sTo let the cluster %s, run `ollamamax plans approve %s`.\n", gap, p.What, p.ID)
			gap = ""
		}
	}
}
