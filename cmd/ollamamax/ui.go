package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

func uiCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the web UI in your browser, already signed in",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := f.client(cmd.Context())
			if err != nil {
				return err
			}
			var code api.Code
			if err := c.Call(cmd.Context(), http.MethodPost, "/api/v1/auth/code", nil, &code); err != nil {
				return err
			}

			// The client has parsed this URL already, so it is valid.
			base, _ := api.Base(f.api)
			note := ""
			if f.onThisMachine() && os.Getenv("SSH_CONNECTION") != "" {
				note = reachOverSSH(cmd.Context(), c, base)
			}

			link := strings.TrimSuffix(base.String(), "/") + "/ui/#" + code.Code
			fmt.Fprintf(cmd.OutOrStdout(), "%s\nThis link signs you in to the web UI. It works once, and expires in a minute.\n%s",
				link, note)
			return openBrowser(cmd.Context(), link)
		},
	}

	f.add(cmd)
	return cmd
}

// reachOverSSH changes the URL to the node's network address, for a user whose browser is on another machine. If the node is not exposed on
// the network, it returns advice on an SSH tunnel instead.
func reachOverSSH(ctx context.Context, c *api.Client, base *url.URL) (note string) {
	// If the status is not available, the advice on a tunnel still works.
	var status api.Status
	_ = c.Get(ctx, "/api/v1/cluster/status", &status)
	if addr, exposed := selfIn(status).OnNetwork(); exposed {
		base.Host = addr.String()
		return ""
	}

	return fmt.Sprintf("It works only on this machine. "+
		"To open it in your own browser, add -L %s:%s to your ssh command, and run this again.\n", base.Port(), base.Host)
}
