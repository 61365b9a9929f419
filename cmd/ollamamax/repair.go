package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

func repairCommand() *cobra.Command {
	var cmd *cobra.Command
	cmd = actionCommand("repair MODEL", "Verify a model's files on this machine, and restore those that have changed", 1, "one MODEL",
		func(ctx context.Context, c *api.Client, args []string) (string, error) {
			return repairModel(ctx, cmd, c, args[0])
		})

	cmd.Long = cmd.Short + ".\n" +
		"Intact files come from another node or from the registry. That undoes any edit of them, also in the other models that use them.\n" +
		"The cluster repairs its managed replicas by itself, but never an original. An original stays one after a repair."
	return cmd
}

// repairModel has the node repair a model, shows the progress, and returns the message for the user.
func repairModel(ctx context.Context, cmd *cobra.Command, c *api.Client, model string) (string, error) {
	var last api.RepairProgress
	bar := newProgress(cmd.ErrOrStderr())
	err := c.Stream(ctx, http.MethodPost, modelPath(model, "/repair"), nil, func(record []byte) error {
		last = api.RepairProgress{}
		if err := json.Unmarshal(record, &last); err != nil {
			return fmt.Errorf("read progress: %w", err)
		}
		if last.Result == nil {
			bar.show(last.Progress)
		}
		return nil
	})
	bar.end()

	switch {
	case last.Result != nil:
		return repairedText(model, *last.Result), nil
	case err == nil || ctx.Err() != nil:
		return "", fmt.Errorf("repair %s: interrupted; run it again to see whether the model is intact", model)
	}
	return "", err
}

func repairedText(model string, r api.Repaired) string {
	if r.Restored == 0 {
		return fmt.Sprintf("the files of %s on %s are intact, so nothing was changed", model, r.Node)
	}

	text := fmt.Sprintf("restored %d of the files of %s on %s", r.Restored, model, r.Node)
	if len(r.Shared) > 0 {
		text += "\nThese models share them, and were restored too: " + strings.Join(r.Shared, ", ")
	}
	return text
}
