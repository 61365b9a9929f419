package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// These apply while `token create` waits for new nodes.
const (
	pollInterval = time.Second
	hintAfter    = 30 * time.Second // how long to wait for the first node before mentioning firewalls
	maxSilence   = 30 * time.Second // how long the node that made the token may fail to respond
)

func tokenCommand() *cobra.Command {
	const revokeShort = "Revoke a join token, given its id or the token itself; nodes that have joined stay"
	return groupCommand("token", "Create, list and revoke join tokens",
		createTokenCommand(),
		listCommand("list", "List the join tokens", "/api/v1/tokens", printTokens),
		actionCommand("revoke ID", revokeShort, 1, "one ID", revokeToken),
	)
}

func createTokenCommand() *cobra.Command {
	ttl := api.Duration(time.Hour)
	uses := 1
	var f clientFlags
	var publicAddr string
	create := &cobra.Command{
		Use:   "create",
		Short: "Create a join token for adding a node to the cluster",
		Long: "Creates a join token. At a terminal it prints the command to paste on the new machine, " +
			"and waits until that node has joined.\n" +
			"In a script it prints only the token.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if uses < 1 {
				return usageError{fmt.Errorf("--uses is %d: it must be the number of nodes that may join", uses)}
			}
			c, err := f.client(cmd.Context())
			if err != nil {
				return err
			}

			request := api.TokenRequest{TTL: ttl.String(), Uses: uses, At: publicAddr}
			var t api.Token
			if err := c.Call(cmd.Context(), http.MethodPost, "/api/v1/tokens", request, &t); err != nil {
				return err
			}

			if isTerminal(cmd.OutOrStdout()) {
				return waitForNodes(cmd.Context(), cmd.OutOrStdout(), c, t, publicAddr)
			}
			fmt.Fprintln(cmd.OutOrStdout(), t.Token)
			return nil
		},
	}

	f.add(create)
	create.Flags().TextVar(&ttl, "ttl", ttl, "how long the token is valid: a `duration` such as 90m or 7d")
	create.Flags().Var((*intFlag)(&uses), "uses", "how many nodes can join with the token")
	create.Flags().StringVar(&publicAddr, "at", "",
		"public `HOST[:PORT]` of a new node that cannot reach this network, such as a cloud server; this node then connects to it")
	return create
}

func printTokens(w *tabwriter.Writer, l api.Tokens) {
	fmt.Fprintln(w, "ID\tEXPIRES\tUSED")
	for _, t := range l.Tokens {
		joined := fmt.Sprintf("%d of %d", t.Used, t.Uses)
		if t.Uses == 0 {
			joined = "unlimited"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", t.ID, t.ExpiresAt.Format(time.RFC3339), joined)
	}
}

func revokeToken(ctx context.Context, c *api.Client, args []string) (string, error) {
	id, err := tokenID(args[0])
	if err != nil {
		return "", err
	}
	_, err = c.Do(ctx, http.MethodDelete, "/api/v1/tokens/"+url.PathEscape(id), nil)
	return "revoked " + id, err
}

// printJoinCommands prints the commands for the new machine. Only the first has the token, which fills several lines of a terminal.
// If the entry node is exposed on the network, the commands expose the new node too. A nil entry counts as not exposed.
func printJoinCommands(out io.Writer, t api.Token, entry *cluster.Node) {
	const placeholder = "TOKEN"
	fmt.Fprintln(out, "Put OllamaMax on the new machine: the package for its system, or a copy of this binary.")
	fmt.Fprintf(out, "On Linux or macOS, paste this command there before %s.\n", t.ExpiresAt.Local().Format("15:04 on Jan 2"))
	fmt.Fprint(out, "On Windows, double-click ollamamax.exe, and paste the same line into its window.\n\n")
	fmt.Fprintf(out, "%s\n\n", t.Command)
	if _, exposed := entry.OnNetwork(); exposed {
		fmt.Fprintln(out, "Its --listen exposes the new node on the network too, so that clients can fail over to it.")
	}

	fmt.Fprintf(out, "That command contains the join token. In the commands below, replace %s with it.\n", placeholder)
	fmt.Fprintf(out, "To try it without installing a service:\n  %s\n", api.ServeCommand(placeholder, entry))
	windows := strings.Replace(t.WindowsCommand, t.Token, placeholder, 1)
	fmt.Fprintf(out, "For a script on Windows, in the folder of ollamamax.exe:\n  %s\n", windows)

	fmt.Fprintln(out, "\nShare the token only with people you trust: whoever runs a node can administer the whole cluster.")
	fmt.Fprintln(out, "Waiting for the node to join. Ctrl-C stops waiting, and the token stays valid.")
}

// waitForNodes prints the command to paste on a new machine, and waits until as many nodes have joined as the token admits.
// publicAddr is the new node's address from --at, or "".
func waitForNodes(ctx context.Context, out io.Writer, c *api.Client, t api.Token, publicAddr string) error {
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
	var entry *cluster.Node
	for _, n := range before.Nodes {
		known[n.ID] = true
		// A new node on the internet is never exposed by default, so entry stays nil for it.
		if n.ID == before.Self && publicAddr == "" {
			entry = n
		}
	}
	printJoinCommands(out, t, entry)

	hintAt := time.Now().Add(hintAfter)
	hintShown := false
	lastResponse := time.Now()
	joined := 0
	for joined < t.Uses {
		if !periodic.Sleep(ctx, pollInterval) {
			return nil
		}

		var status api.Status
		err := c.Get(ctx, "/api/v1/cluster/status", &status)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && time.Since(lastResponse) > maxSilence:
			return err
		case err != nil:
			continue
		}
		lastResponse = time.Now()

		for _, n := range status.Nodes {
			if !known[n.ID] {
				known[n.ID] = true
				joined++
				fmt.Fprintf(out, "%s has joined the cluster.\n", n.Name)
			}
		}

		if time.Now().After(t.ExpiresAt) && joined < t.Uses {
			return errors.New("the token has expired: create another one")
		}
		if joined == 0 && !hintShown && time.Now().After(hintAt) {
			hintShown = true
			printFirewallHint(out, token.Addrs, publicAddr)
		}
	}
	return nil
}

// printFirewallHint says which connection a join needs. Usually the new node dials ownAddrs, but with --at this node dials publicAddr.
func printFirewallHint(out io.Writer, ownAddrs []string, publicAddr string) {
	if publicAddr != "" {
		fmt.Fprintf(out, "No node has joined yet. "+
			"This node must be able to reach %s over TCP, by default at port 11436: check the firewall there.\n", publicAddr)
		return
	}

	ownAddr := net.JoinHostPort(cluster.HostOf(ownAddrs), cluster.PortOf(ownAddrs))
	fmt.Fprintf(out, "No node has joined yet. "+
		"The new node must be able to reach %s over TCP or UDP: check the firewall of this machine.\n", ownAddr)
}
