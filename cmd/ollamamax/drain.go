package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

func drainCommand() *cobra.Command {
	var replicate, force bool
	var period string
	var cmd *cobra.Command
	const short = "Stop routing requests to a node; running responses finish or move to another node"
	cmd = actionCommand("drain NODE", short, 1, "one NODE", func(ctx context.Context, c *api.Client, args []string) (string, error) {
		if !cmd.Flags().Changed("for") {
			err := requestRemoval(ctx, cmd, c, http.MethodPost, "/api/v1/nodes/"+url.PathEscape(args[0])+"/drain", replicate, force)
			return "draining " + args[0] + "; its models stay on its disk. To undo this, run `ollamamax undrain " + args[0] + "`", err
		}
		if replicate {
			return "", usageError{errors.New("--for frees the node at once, and --copy replicates first: use only one of the two")}
		}
		return drainFor(ctx, cmd.ErrOrStderr(), c, args, period)
	})

	// With --for, the NODE is optional.
	oneNode := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 && cmd.Flags().Changed("for") {
			return nil
		}
		return oneNode(cmd, args)
	}

	addRemovalFlags(cmd, &replicate, &force)
	cmd.Flags().StringVar(&period, "for", "",
		"drain for a `duration` such as 3h, and unload the cluster's models; NODE defaults to this node")
	return cmd
}

// drainFor drains the node in args, or else the entry node, for a limited time. The API calls that a reservation.
func drainFor(ctx context.Context, warnings io.Writer, c *api.Client, args []string, period string) (string, error) {
	node, err := namedOrEntryNode(ctx, c, args)
	if err != nil {
		return "", err
	}

	warnOfOnlyReplicas(ctx, warnings, c, node)

	var n cluster.Node
	err = c.Call(ctx, http.MethodPost, "/api/v1/nodes/"+url.PathEscape(node)+"/reserve", api.Reservation{For: period}, &n)
	return n.Name + " is reserved for " + period + ", and unloads the cluster's models once its responses have moved or finished. " +
		"To end this early, run `ollamamax undrain " + n.Name + "`", err
}

func undrainCommand() *cobra.Command {
	cmd := actionCommand("undrain [NODE]", "Route requests to a drained node again; NODE defaults to this node", 1, "one NODE", undrainNode)
	cmd.Args = atMostOneArg("at most one NODE")
	return cmd
}

func undrainNode(ctx context.Context, c *api.Client, args []string) (string, error) {
	node, err := namedOrEntryNode(ctx, c, args)
	if err != nil {
		return "", err
	}

	var n cluster.Node
	err = c.Call(ctx, http.MethodPost, "/api/v1/nodes/"+url.PathEscape(node)+"/undrain", nil, &n)
	return undrainedText(n), err
}

// undrainedText says whether a node that was undrained can serve requests.
func undrainedText(n cluster.Node) string {
	// n may still show the node as drained, because the entry node's view may lag behind the change.
	n.State = cluster.Active

	if n.Condition != cluster.Alive || n.Unavailable != "" {
		return n.Name + " is no longer drained, but it is " + doctor.StateText(&n, time.Now())
	}
	if n.Engine != nil && !n.Serves() {
		return n.Name + " is no longer drained, but its engine is not serving: see `ollamamax doctor`"
	}
	return n.Name + " accepts requests again"
}

// namedOrEntryNode returns the node in args, or else the id of the entry node.
func namedOrEntryNode(ctx context.Context, c *api.Client, args []string) (string, error) {
	if len(args) > 0 {
		return args[0], nil
	}

	var status api.Status
	err := c.Get(ctx, "/api/v1/cluster/status", &status)
	return string(status.Self), err
}
