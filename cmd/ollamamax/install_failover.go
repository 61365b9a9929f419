package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func addReplicateFlag(cmd *cobra.Command) {
	cmd.Flags().Bool("replicate", false, "with --join: copy the models that only one node has, as 'ollamamax failover --yes' does")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if agreesToReplicate(cmd) && !cmd.Flags().Changed("join") {
			return usageError{errors.New("--replicate needs --join: on a node that has joined already, run `ollamamax failover`")}
		}
		return nil
	}
}

func agreesToReplicate(cmd *cobra.Command) bool {
	// The error is for a command without that flag.
	agrees, _ := cmd.Flags().GetBool("replicate")
	return agrees
}

// OfferFailover offers failover, and then says which models this node will still lack.
func (s setupCommands) OfferFailover(ctx context.Context, c *api.Client, status api.Status, hasJoined bool) error {
	dialog := failoverDialog{c: c, out: s.user.out, ask: &questions{}, hasAgreed: agreesToReplicate(s.cmd)}
	if hasJoined {
		dialog.ask = s.user.ask()
	}
	if err := dialog.afterJoin(ctx); err != nil {
		return fmt.Errorf("this node is in the cluster, but failover is not set up: %w", err)
	}

	printMissingModels(ctx, dialog.out, c, status)
	return nil
}

// afterJoin asks the question that ends a join. It says nothing if there is no model without failover, and only counts them if nobody
// can be asked.
func (d failoverDialog) afterJoin(ctx context.Context) error {
	canAgree := d.hasAgreed || d.ask.canAsk()
	if canAgree {
		setup.AwaitReports(ctx, d.c)
	}

	// A failed request is an error only with --replicate. Otherwise the join succeeds, and `status` later shows what has no failover.
	var offer api.Failover
	err := d.c.Get(ctx, failoverPath, &offer)
	if err != nil && d.hasAgreed {
		return err
	}
	count := len(offer.Copies) + len(offer.Skipped)
	if count == 0 {
		return nil
	}

	fmt.Fprintln(d.out)
	if canAgree {
		fmt.Fprint(d.out, skippedText(offer.Skipped))
		if len(offer.Copies) == 0 {
			return nil
		}
		if copies := d.agreedCopies(ctx, offer); len(copies) > 0 {
			return d.accept(ctx, copies)
		}
	}
	fmt.Fprintln(d.out, withoutFailoverText(count))
	return nil
}

// printMissingModels says which models a node that has just joined lacks, and how to copy them.
func printMissingModels(ctx context.Context, out io.Writer, c *api.Client, status api.Status) {
	// The join has succeeded even if the list is not available, and `doctor` repeats the advice.
	var list api.Models
	_ = c.Get(ctx, "/api/v1/models", &list)

	self := slices.DeleteFunc(slices.Clone(status.Nodes), func(n *cluster.Node) bool { return n.ID != status.Self })
	for _, f := range doctor.SuggestForNewNodes(self, list.Models) {
		fmt.Fprintf(out, "\n%s.\n%s.\n", plaintext.Capital(f.What), f.Remedy)
	}
}
