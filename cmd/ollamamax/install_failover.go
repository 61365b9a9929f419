package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// reportTimeout is how long a join waits for the models of this node's engine and of the other nodes, before it offers copies.
const reportTimeout = 5 * time.Second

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

// endJoin offers failover, and then says which models this node will still lack.
func (in *installation) endJoin(ctx context.Context, c *api.Client, status api.Status, joined bool) error {
	dialog := failoverDialog{c: c, out: in.cmd.OutOrStdout(), ask: &questions{}, hasAgreed: agreesToReplicate(in.cmd)}
	// A double click asks as little as it can, and the web UI that it opens makes the same offer.
	if joined && windowOf(ctx) == nil {
		dialog.ask = in.joinConsent().ask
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
		awaitReports(ctx, d.c)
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
		if d.agrees(ctx, offer) {
			return d.accept(ctx, offer)
		}
	}
	fmt.Fprintln(d.out, withoutFailoverText(count))
	return nil
}

// awaitReports returns the status once this node knows the models of all live nodes, or after reportTimeout. Its own Ollama may have just
// restarted.
func awaitReports(ctx context.Context, c *api.Client) (last api.Status) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	for {
		var status api.Status
		if c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
			return last
		}
		if allHaveReported(status) {
			return status
		}
		last = status
		periodic.Sleep(ctx, startPollInterval)
	}
}

func allHaveReported(status api.Status) bool {
	for _, n := range status.Nodes {
		// After a restart, this node knows the others from its files, and suspects each until its first heartbeat.
		isUnknown := n.Version == "" || n.Condition == cluster.Suspect
		awaitsEngine := n.Condition != cluster.Dead && n.Engine != nil && n.Engine.Condition != cluster.EngineReady
		if isUnknown || awaitsEngine {
			return false
		}
	}
	return true
}
