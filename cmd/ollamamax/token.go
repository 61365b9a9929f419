package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	pollInterval = time.Second
	hintAfter    = 30 * time.Second // if no machine has joined
	maxSilence   = 30 * time.Second // of the node that made the token
)

func tokenCommand() *cobra.Command {
	ttl, uses := api.Duration(time.Hour), 1
	var f clientFlags
	var at string
	create := &cobra.Command{
		Use:   "create",
		Short: "Create a token with which another machine can join the cluster",
		Long: "Creates a token. At a terminal it prints the line to paste on the other machine, and waits until that machine has joined.\n" +
			"In a script it prints only the token.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if uses < 1 {
				return usageError{fmt.Errorf("--uses is %d: give the number of machines that may join", uses)}
			}
			c, err := f.client()
			if err != nil {
				return err
			}
			var t api.Token
			if err := c.Call(cmd.Context(), http.MethodPost, "/api/v1/tokens", api.TokenRequest{TTL: ttl.String(), Uses: uses, At: at}, &t); err != nil {
				return err
			}
			if isTerminal(cmd.OutOrStdout()) {
				return waitForMachines(cmd.Context(), cmd.OutOrStdout(), c, t, at)
			}
			fmt.Fprintln(cmd.OutOrStdout(), t.Token)
			return nil
		},
	}
	f.add(create)
	create.Flags().TextVar(&ttl, "ttl", ttl, "how long the token is valid: a `duration` such as 90m or 7d")
	create.Flags().IntVar(&uses, "uses", uses, "how many machines can join with the token")
	create.Flags().StringVar(&at, "at", "", "public `HOST[:PORT]` of a new machine that cannot reach this network, such as a rented one: this machine connects to it")
	return groupCommand("token", "Create, list and revoke tokens with which machines join the cluster", create,
		listCommand("list", "List the tokens", "/api/v1/tokens", func(w *tabwriter.Writer, l api.Tokens) {
			fmt.Fprintln(w, "ID\tEXPIRES\tMACHINES")
			for _, t := range l.Tokens {
				joined := fmt.Sprintf("%d of %d", t.Used, t.Uses)
				if t.Uses == 0 {
					joined = "any number"
				}
				fmt.Fprintf(w, "%s\t%s\t%s\n", t.ID, t.ExpiresAt.Format(time.RFC3339), joined)
			}
		}),
		actionCommand("revoke ID", "Revoke a token", 1, "one ID", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			_, err := c.Do(ctx, http.MethodDelete, "/api/v1/tokens/"+url.PathEscape(args[0]), nil)
			return "revoked " + args[0], err
		}))
}

// waitForMachines prints the command to paste on a new machine, and waits until as many machines have joined as the token admits.
func waitForMachines(ctx context.Context, out io.Writer, c *api.Client, t api.Token, at string) error {
	token, err := cluster.ParseToken(t.Token)
	if err != nil {
		return err
	}
	if cluster.HostOf(token.Addrs) == "" {
		return errors.New("no other machine can reach this one: connect this machine to the network, then create another token")
	}
	var before api.Status
	if err := c.Get(ctx, "/api/v1/cluster/status", &before); err != nil {
		return err
	}
	known := map[cluster.NodeID]bool{}
	for _, n := range before.Nodes {
		known[n.ID] = true
	}
	fmt.Fprintln(out, "First put OllamaMax on the other machine: the package for its system, or a copy of this program.")
	fmt.Fprintf(out, "Paste this line there before %s. On Linux and macOS:\n\n%s\n\n", t.ExpiresAt.Local().Format("15:04 on Jan 2"), t.Command)
	if t.WindowsCommand != "" { // an older node has none
		fmt.Fprintf(out, "On Windows, unpack the .zip, and open PowerShell in its folder as administrator:\n\n%s\n\n", t.WindowsCommand)
	}
	fmt.Fprintf(out, "To try it without installing, on Linux and macOS (on Windows, begin with .\\ollamamax.exe):\n\n%s\n\n",
		api.ServeCommand(t.Token))
	fmt.Fprint(out, "Give this line only to people you trust: whoever runs a machine of the cluster can administer the whole cluster.\nWaiting for the machine. Ctrl-C ends only the waiting.\n")

	hint, heard, joined := time.Now().Add(hintAfter), time.Now(), 0
	for joined < t.Uses {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pollInterval):
		}
		var now api.Status
		err := c.Get(ctx, "/api/v1/cluster/status", &now)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && time.Since(heard) > maxSilence:
			return err
		case err != nil:
			continue
		}
		heard = time.Now()
		for _, n := range now.Nodes {
			if !known[n.ID] {
				known[n.ID] = true
				joined++
				fmt.Fprintf(out, "%s has arrived.\n", n.Name)
			}
		}
		switch {
		case time.Now().After(t.ExpiresAt) && joined < t.Uses:
			return errors.New("the token has expired: create another one")
		case joined == 0 && !hint.IsZero() && time.Now().After(hint):
			hint = time.Time{}
			if at != "" {
				fmt.Fprintf(out, "No machine has joined yet. This machine must reach %s over TCP, by default at port 11436: check the firewall there.\n", at)
				continue
			}
			fmt.Fprintf(out, "No machine has joined yet. It must reach %s over TCP or UDP: check the firewall of this machine.\n", net.JoinHostPort(cluster.HostOf(token.Addrs), cluster.PortOf(token.Addrs)))
		}
	}
	return nil
}
