package main

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/service"
)

// printMembership reports the result of --join. The cluster may have given the node another name, if its own was taken.
func printMembership(out io.Writer, status api.Status, joined bool) {
	what := "has joined the cluster"
	if !joined {
		what = "was already a member of the cluster"
	}
	note := ""
	for _, n := range status.Nodes {
		if n.ID == status.Self {
			what += " as " + n.Name
			note = takenNameNote(n, status.Nodes)
		}
	}
	fmt.Fprintf(out, "This node %s.\n%s", what, note)
}

// printMissingModels says which models a node that has just joined lacks, and how to copy them.
func printMissingModels(ctx context.Context, out io.Writer, c *api.Client, status api.Status) {
	// The join has succeeded even if the list is not available, and `doctor` repeats the advice.
	var list api.Models
	_ = c.Get(ctx, "/api/v1/models", &list)

	self := slices.DeleteFunc(slices.Clone(status.Nodes), func(n *cluster.Node) bool { return n.ID != status.Self })
	for _, f := range doctor.WarnOfNewNodes(self, list.Models) {
		fmt.Fprintf(out, "\n%s.\n%s.\n", plaintext.Capital(f.What), f.Remedy)
	}
}

// printNextSteps says what the user can do next with the service, whose URL is at.
func printNextSteps(cmd *cobra.Command, s service.Service, cfg config.Config, status api.Status, at string, who service.InstallingUser) {
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, `OllamaMax is running and will start at boot.

  Use it            %s
  Open the web UI   ollamamax ui
  List the nodes    ollamamax status
  Add a node        ollamamax token create
  Troubleshoot      ollamamax doctor
  Configuration     %s
  Log               %s
`, firstLine(runtime.GOOS, "ollamamax", at, needsKeys(cfg)), s.Config, s.Log)
	if runtime.GOOS == "windows" {
		fmt.Fprintln(out, "\nOpen a new PowerShell window to use these commands.")
	}
	if limits := s.Limits(who); limits != "" {
		fmt.Fprint(out, "\n"+limits)
	}
	if note := readOllamaHost().engineNote(cfg); note != "" {
		fmt.Fprintf(out, "\n%s.\n", note)
	}
	for _, n := range status.Nodes {
		if note := doctor.DescribeTarget(n.Main()).Note(); n.ID == status.Self && note != "" {
			fmt.Fprintf(out, "\n%s.\n", note)
		}
		if addr, open := n.OnNetwork(); n.ID == status.Self && open {
			fmt.Fprintf(out, "\nThis node is exposed on the network: other devices connect to %s%s.\n", cluster.Scheme(n.APITLS), addr)
		}
	}
	if cfg.LoopbackOnly() {
		fmt.Fprintf(out, "\nOnly clients on this machine can connect. To expose it on the network, with API keys, run %s.\n",
			asAdministrator("ollamamax install --listen :11435"))
	}
	if needsKeys(cfg) {
		printKeyAdvice(out)
	}
}

// firstLine returns a line that points the terminal's ollama command at a node, and lists the models. If the node
// asks for a key, the line creates one with the given program.
func firstLine(system, program, at string, withKey bool) string {
	if withKey {
		at += "/key/$(" + program + " key create ollama --role operator)"
	}
	if system == "windows" {
		return `$env:OLLAMA_HOST = "` + at + `"; ollama list`
	}
	return `export OLLAMA_HOST="` + at + `"; ollama list`
}

// inviteInstaller gives the user at the terminal an invitation, if nobody has a key yet.
func inviteInstaller(cmd *cobra.Command, c *api.Client, who service.InstallingUser) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	var users api.Users
	err := c.Get(ctx, "/api/v1/users", &users)
	if err != nil || slices.ContainsFunc(users.Users, func(p api.User) bool { return p.Keys > 0 || p.Invited }) {
		return err
	}
	fmt.Fprintln(out, "\nThis invitation signs you in to the web UI as an admin, on any device. "+
		"To invite other users, run `ollamamax invite NAME`.")
	link, err := invite(ctx, cmd, c,
		api.InvitationRequest{User: cluster.SimilarName(who.Name, "admin"), Role: string(cluster.RoleAdministrator)})
	if err == nil {
		fmt.Fprintln(out, link)
	}
	return err
}
