package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

// memberCommands returns the commands that change the cluster's members and its leader.
func memberCommands() []*cobra.Command {
	node := func(name, tail string) string { return "/api/v1/nodes/" + url.PathEscape(name) + tail }
	return []*cobra.Command{
		tokenCommand(),
		drainCommand(),
		actionCommand("undrain NODE", "Route requests to a drained node again", 1, "one NODE",
			func(ctx context.Context, c *api.Client, args []string) (string, error) {
				var n cluster.Node
				err := c.Call(ctx, http.MethodPost, node(args[0], "/undrain"), nil, &n)
				return undrainedText(n), err
			}),
		renameCommand(),
		removalCommand("remove NODE", "Remove a node from the cluster", 1, "one NODE", func(args []string) (string, string, string) {
			return http.MethodDelete, node(args[0], ""), "removed " + args[0] + "; to see how it can rejoin, run `ollamamax doctor` there"
		}),
		removalCommand("leave", "Remove this node from the cluster", 0, "no arguments", func([]string) (string, string, string) {
			return http.MethodPost, leavePath, "left the cluster"
		}),
		actionCommand("leader NODE", "Make another node the leader", 1, "one NODE",
			func(ctx context.Context, c *api.Client, args []string) (string, error) {
				_, err := c.Do(ctx, http.MethodPost, "/api/v1/cluster/leader", api.NodeName{Node: args[0]})
				return args[0] + " is now the leader", err
			}),
	}
}

// undrainedText says whether a node that was undrained can serve requests.
func undrainedText(n cluster.Node) string {
	n.State = cluster.Active // the entry node's view may lag behind the change
	if n.Condition != cluster.Alive || n.Unavailable != "" {
		return n.Name + " is no longer drained, but it is " + doctor.StateText(&n, time.Now())
	}
	if n.Engine != nil && !n.Serves() {
		return n.Name + " is no longer drained, but its engine is not serving: see `ollamamax doctor`"
	}
	return n.Name + " accepts requests again"
}

// removalCommand returns a command after which the cluster can no longer use a node's models. If the node has the only replica of a model,
// the command first replicates the model, continues without it, or stops. The flags decide this, or else the user at the terminal.
// request returns the HTTP method, the path and the text for success.
func removalCommand(use, short string, args int, description string, request func([]string) (method, path, done string)) *cobra.Command {
	var copies, force bool
	var cmd *cobra.Command
	cmd = actionCommand(use, short, args, description, func(ctx context.Context, c *api.Client, args []string) (string, error) {
		method, path, done := request(args)
		return done, removeNode(ctx, cmd, c, method, path, copies, force)
	})
	addRemovalFlags(cmd, &copies, &force)
	return cmd
}

func addRemovalFlags(cmd *cobra.Command, copies, force *bool) {
	cmd.Flags().BoolVar(copies, "copy", false, "first replicate the models that no other node has")
	cmd.Flags().BoolVar(force, "force", false, "continue even if models become unavailable to the cluster")
}

// requestRemoval sends the request of a removalCommand. If the node has the only replica of a model, and neither copies nor force is set,
// the user at the terminal decides.
func requestRemoval(ctx context.Context, cmd *cobra.Command, c *api.Client, method, path string, copies, force bool) error {
	if copies && force {
		return usageError{errors.New("--copy replicates models first, and --force continues without them: use only one of the two")}
	}
	query := ""
	if force {
		query = "?force=true"
	}
	_, err := c.Do(ctx, method, path+query, nil)
	var last *api.Error
	if !errors.As(err, &last) || last.Code != api.CodeLastCopy {
		return err
	}
	if !copies && isTerminal(cmd.InOrStdin()) {
		copies, force = askAboutCopies(ctx, cmd.InOrStdin(), cmd.ErrOrStderr(), last.Message)
	}
	switch {
	case copies:
		bar := newProgress(cmd.ErrOrStderr())
		err = c.Stream(ctx, method, path+"?copy=true", nil, bar.record)
		bar.end()
		if ctx.Err() != nil {
			err = errors.New("interrupted: `ollamamax status` shows whether the node has left")
		} else if err == nil && !bar.success {
			err = errors.New("the connection closed too early: check `ollamamax status`, and repeat the command if the node is still listed")
		}
	case force:
		_, err = c.Do(ctx, method, path+"?force=true", nil)
	}
	return err
}

// askAboutCopies asks the user what to do about models that only one node has. Both results are false if the command is to stop.
func askAboutCopies(ctx context.Context, in io.Reader, out io.Writer, why string) (copies, force bool) {
	switch askUser(ctx, in, out,
		why+".\nCopy these models to other nodes first (c), continue without them (f, like --force), or stop (s)? ") {
	case "c", "copy":
		return true, false
	case "f", "force", "g", "go": // versions before 0.4.0 offered g
		return false, true
	}
	return false, false
}

// askUser prints a question, and returns what the user types, in lower case. After Ctrl-C it returns "".
func askUser(ctx context.Context, in io.Reader, out io.Writer, question string) string {
	fmt.Fprint(out, question)
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n') // a read error only leaves the line empty or incomplete
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		return line
	case <-ctx.Done():
		return ""
	}
}
