package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

func rmCommand() *cobra.Command {
	var everywhere, yes bool
	var cmd *cobra.Command
	remove := func(ctx context.Context, c *api.Client, args []string) (string, error) {
		if !everywhere {
			return deleteModel(ctx, c, args)
		}

		var m api.Model
		if err := c.Get(ctx, modelPath(args[0], ""), &m); err != nil {
			return "", err
		}
		printDeletion(cmd.ErrOrStderr(), m, otherManualNodes(ctx, c))
		if !yes && !agreesToDelete(cmd) {
			return "", errors.New("nothing was deleted: answer y, or add --yes")
		}
		return deleteEverywhere(ctx, c, m)
	}

	cmd = actionCommand("rm MODEL", "Delete a model from the cluster and this machine", 1, "one MODEL", remove)
	cmd.Long = cmd.Short + ".\n" +
		"If the model belongs to another machine, as one that was created there does, nothing is deleted without --everywhere.\n" +
		"To delete only this machine's original, run `ollama rm MODEL`."
	cmd.Flags().BoolVar(&everywhere, "everywhere", false, "also delete other machines' originals and their replicas, after a confirmation")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

// printDeletion lists the replicas that `rm --everywhere` would delete, and where each came from.
func printDeletion(out io.Writer, m api.Model, manualNodes []string) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "This deletes %s from all nodes:\n", m.Name)
	for _, r := range m.Replicas {
		whose := "a managed replica"
		if r.AddedByUser {
			whose = "an original, which may exist nowhere else"
		}
		if slices.Contains(manualNodes, r.Node) {
			whose = "stays, because the node has models.manual set"
		}
		fmt.Fprintf(w, "  %s\t%s\t%s\n", r.Node, shortDigest(r.ModelDigest()), whose)
	}

	// out is standard error, so there is nowhere to report a failed write.
	_ = w.Flush()
}

func agreesToDelete(cmd *cobra.Command) bool {
	answer := askUser(cmd.Context(), cmd.InOrStdin(), cmd.ErrOrStderr(), "This cannot be undone. Delete it? [y/N] ")
	return isYes(answer)
}

// deleteEverywhere deletes the replicas that m lists. It fails if the model remains anywhere.
func deleteEverywhere(ctx context.Context, c *api.Client, m api.Model) (string, error) {
	var confirmed api.DeleteEverywhere
	for _, r := range m.Replicas {
		confirmed.Replicas = append(confirmed.Replicas, api.ConfirmedReplica{Node: r.Node, Digest: r.ModelDigest(), AddedByUser: r.AddedByUser})
	}
	var result api.DeletedEverywhere
	if err := c.Call(ctx, http.MethodPost, modelPath(m.Name, "")+"/delete", confirmed, &result); err != nil {
		return "", err
	}

	for _, r := range m.InOtherEngines {
		const why = "the cluster never changes the models of an added engine"
		result.Kept = append(result.Kept, api.Kept{Node: engineText(r.Node, r.Engine), Why: why})
	}

	text := "no replica of " + m.Name + " was removed"
	if len(result.Deleted) > 0 {
		text = "removed " + m.Name + " from " + strings.Join(result.Deleted, ", ")
	}
	if len(result.Kept) == 0 {
		return text, nil
	}
	for _, k := range result.Kept {
		text += fmt.Sprintf("\nIt is still on %s: %s.", k.Node, k.Why)
	}
	return "", errors.New(text)
}
