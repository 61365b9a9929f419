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
			before := nodeBefore(ctx, c, args[0])
			err := requestRemoval(ctx, cmd, c, http.MethodPost, nodePath(args[0])+"/drain", replicate, force)
			return drainedText(args[0], before), err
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

func nodePath(node string) string { return "/api/v1/nodes/" + url.PathEscape(node) }

// nodeBefore returns a node as it is before a change, which decides what the change has done. If the node cannot be read, the result is
// zero, and the change itself reports what is wrong.
func nodeBefore(ctx context.Context, c *api.Client, node string) (n cluster.Node) {
	_ = c.Get(ctx, nodePath(node), &n)
	return n
}

// drainedText says what a drain has done to a node.
func drainedText(name string, before cluster.Node) string {
	text := "draining " + name
	if before.State.IsDrain() {
		text = name + " was already drained"
	}
	return text + "; its models stay on its disk. To undo this, run `ollamamax undrain " + name + "`"
}

// drainFor drains the node in args, or else the entry node, for a limited time. The API calls that a reservation.
func drainFor(ctx context.Context, warnings io.Writer, c *api.Client, args []string, period string) (string, error) {
	node, err := namedOrEntryNode(ctx, c, args)
	if err != nil {
		return "", err
	}

	warnOfOnlyReplicas(ctx, warnings, c, node)

	var n cluster.Node
	err = c.Call(ctx, http.MethodPost, nodePath(node)+"/reserve", api.Reservation{For: period}, &n)
	return reservedText(n, period), err
}

// reservedText says what a reservation does to a node, and how it ends.
func reservedText(n cluster.Node, period string) string {
	text := n.Name + " is reserved for " + period
	if n.Engine.IsReadyOllama() {
		text += ", and unloads the cluster's models once its responses have moved or finished"
	}

	if n.State.IsDrain() {
		return text + ". It is also drained, and stays so until you run `ollamamax undrain " + n.Name + "`"
	}
	return text + ". To end this early, run `ollamamax undrain " + n.Name + "`"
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

	before := nodeBefore(ctx, c, node)
	var after cluster.Node
	err = c.Call(ctx, http.MethodPost, nodePath(node)+"/undrain", nil, &after)
	return undrainedText(before, after), err
}

// undrainedText says what an undrain has ended, and whether the node can serve requests after it.
func undrainedText(before, after cluster.Node) string {
	obstacle := obstacleOf(after)

	var change string
	switch {
	case before.State.IsDrain():
		change = " is no longer drained"
	case !before.ReservedUntil.IsZero():
		change = " has ended its reservation"
	case obstacle == "":
		return after.Name + " was not drained, so nothing has changed"
	default:
		change = " was not drained"
	}

	if obstacle != "" {
		return after.Name + change + ", but " + obstacle
	}
	return after.Name + " accepts requests again"
}

// obstacleOf says what, other than a drain, keeps a node from serving requests. It returns "" if nothing does.
func obstacleOf(n cluster.Node) string {
	// n may still show the node as drained, because the entry node's view may lag behind the change.
	n.State = cluster.Active

	switch {
	case n.Condition != cluster.Alive:
		return "it is " + doctor.StateText(&n, time.Now())
	case n.Unavailable != "":
		return "it is " + doctor.StateText(&n, time.Now()) + ": " + n.Unavailable
	case n.Engine != nil && !n.Serves():
		return "its engine is not serving: see `ollamamax doctor`"
	}
	return ""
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
