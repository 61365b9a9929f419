package main

import (
	"context"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func renameCommand() *cobra.Command {
	const short = "Rename a node; it keeps its models, placements and settings"
	cmd := actionCommand("rename NODE NEW-NAME", short, 2, "a NODE and its NEW-NAME", renameNode)
	cmd.Long = "Renames a node, which keeps its models, placements and settings. The node must be online.\n" +
		"The name survives restarts. It overrides the host name, and also node.name or --name until you change them."
	return cmd
}

func renameNode(ctx context.Context, c *api.Client, args []string) (string, error) {
	var n cluster.Node
	err := c.Call(ctx, http.MethodPost, "/api/v1/nodes/"+url.PathEscape(args[0])+"/rename", api.NewName{Name: args[1]}, &n)
	return "renamed " + args[0] + " to " + n.Name, err
}
