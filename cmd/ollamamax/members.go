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

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

// memberCommands returns the commands that change the cluster's members and its leader.
func memberCommands() []*cobra.Command {
	node := func(name, tail string) string { return "/api/v1/nodes/" + url.PathEscape(name) + tail }
	return []*cobra.Command{
		tokenCommand(),
		removalCommand("drain MACHINE", "Give a machine no new work; its running answers end there or move", 1, "one MACHINE", func(args []string) (string, string, string) {
			return http.MethodPost, node(args[0], "/drain"), "draining " + args[0] + "; its models stay on it. `ollamamax undrain " + args[0] + "` gives it work again"
		}),
		actionCommand("undrain MACHINE", "Give a drained machine work again", 1, "one MACHINE", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			_, err := c.Do(ctx, http.MethodPost, node(args[0], "/undrain"), nil)
			return args[0] + " takes work", err
		}),
		removalCommand("remove MACHINE", "Take a machine out of the cluster", 1, "one MACHINE", func(args []string) (string, string, string) {
			return http.MethodDelete, node(args[0], ""), "removed " + args[0] + "; to let it join again, type `ollamamax doctor` there"
		}),
		removalCommand("leave", "Take this machine out of the cluster", 0, "no arguments", func([]string) (string, string, string) {
			return http.MethodPost, "/api/v1/cluster/leave", "left the cluster"
		}),
		actionCommand("leader MACHINE", "Make another machine the leader", 1, "one MACHINE", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			_, err := c.Do(ctx, http.MethodPost, "/api/v1/cluster/leader", api.NodeName{Node: args[0]})
			return args[0] + " leads", err
		}),
	}
}

// removalCommand returns a command after which the cluster can no longer use a node's models. If the node has the only copy of a model,
// the command first copies the model, continues without a copy, or stops. The flags decide this, or else the user at the terminal.
// request returns the HTTP method, the path and the text for success.
func removalCommand(use, short string, args int, description string, request func([]string) (method, path, done string)) *cobra.Command {
	var copies, force bool
	var cmd *cobra.Command
	cmd = actionCommand(use, short, args, description, func(ctx context.Context, c *api.Client, args []string) (string, error) {
		method, path, done := request(args)
		return done, requestRemoval(ctx, cmd, c, method, path, copies, force)
	})
	cmd.Flags().BoolVar(&copies, "copy", false, "first copy the models that no other machine has")
	cmd.Flags().BoolVar(&force, "force", false, "continue even if models become unavailable to the cluster")
	return cmd
}

// requestRemoval sends the request of a removalCommand. If the node has the only copy of a model, and neither copies nor force is set, the user at the
// terminal decides.
func requestRemoval(ctx context.Context, cmd *cobra.Command, c *api.Client, method, path string, copies, force bool) error {
	if copies && force {
		return usageError{errors.New("--copy copies models first, --force continues without them: give one of them")}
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
			err = errors.New("interrupted: `ollamamax status` shows whether the machine has left")
		} else if err == nil && !bar.success {
			err = errors.New("the connection ended too early: see `ollamamax status`, and repeat the command if the machine is still there")
		}
	case force:
		_, err = c.Do(ctx, method, path+"?force=true", nil)
	}
	return err
}

// askAboutCopies asks the user what to do about models that only one node has. Both results are false if the command is to stop.
func askAboutCopies(ctx context.Context, in io.Reader, out io.Writer, why string) (copies, force bool) {
	switch askPerson(ctx, in, out, why+".\nCopy these models to other machines first (c), go on without them (g), or stop (s)? ") {
	case "c", "copy":
		return true, false
	case "g", "go":
		return false, true
	}
	return false, false
}

// askPerson prints a question, and returns the answer in lower case. After Ctrl-C it returns "".
func askPerson(ctx context.Context, in io.Reader, out io.Writer, question string) string {
	fmt.Fprint(out, question)
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n') // an error is no answer
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		return line
	case <-ctx.Done():
		return ""
	}
}
