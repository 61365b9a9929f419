package main

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const leavePath = "/api/v1/cluster/leave"

// removeNode sends the request with which a node leaves the cluster. It also warns of the models whose desired replicas the removal
// lowers, names the node that is waiting for the removed node's name, and says which secrets an offline node takes with it.
func removeNode(ctx context.Context, cmd *cobra.Command, c *api.Client, method, path string, replicate, force bool) error {
	// The messages are prepared first, because after the removal no placement names the node.
	n := leavingNode(ctx, c, path)
	warnings := loweredReplicas(ctx, c, n.Name)
	successor := successorNote(ctx, c, n.Name)

	if err := requestRemoval(ctx, cmd, c, method, path, replicate, force); err != nil {
		return err
	}

	if successor != "" {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: "+successor)
	}
	for _, text := range warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: "+plaintext.Line(text))
	}
	if n.Condition == cluster.Dead {
		fmt.Fprint(cmd.ErrOrStderr(), lostSecretsNote(n))
	}
	return nil
}

// lostSecretsNote lists the secrets that still work for whoever has a removed node's disk. The node itself had only the hashes of the
// cluster's API keys, and its identity, its join tokens and the sessions that it has signed end with its removal. The cluster does not know
// which API keys the programs on that machine were given.
func lostSecretsNote(n *cluster.Node) string {
	text := "note: If " + plaintext.Line(n.Name) + " was lost or stolen, replace the secrets on its disk. " +
		"The node had only hashes of the cluster's API keys, but these still work:\n" +
		"  - API keys that you gave to programs on it: see `ollamamax key list`, and run `ollamamax key rotate KEY`\n"
	for _, e := range n.OtherEngines {
		text += "  - " + plaintext.Line(fmt.Sprintf("the API key of its engine %s (%s), if it has one", e.Engine.Name, e.Engine.Site.Address())) + "\n"
	}
	return text + "  - secrets in its configuration file, such as engine.api_key, or cluster.secret, with which anybody can join\n" +
		"  - its Ollama's key, if it was signed in: delete that at ollama.com/settings/keys\n"
}

// leavingNode returns the node that a request to this path removes. It has no name if it is unknown.
func leavingNode(ctx context.Context, c *api.Client, path string) *cluster.Node {
	if path == leavePath {
		var status api.Status
		if c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
			return &cluster.Node{}
		}
		path = "/api/v1/nodes/" + url.PathEscape(string(status.Self))
	}

	// If this request fails, the removal itself reports what is wrong.
	var n cluster.Node
	_ = c.Get(ctx, path, &n)
	return &n
}

// loweredReplicas returns a warning for each model whose desired replicas drop when the named node is removed, because its placement allows
// no other node.
func loweredReplicas(ctx context.Context, c *api.Client, name string) (warnings []string) {
	var list api.Models
	if name == "" || c.Get(ctx, "/api/v1/models", &list) != nil {
		return nil
	}

	for _, m := range list.Models {
		desired := m.Desired
		if desired == nil || !slices.Contains(desired.Nodes, name) || !desired.Replicas.NeedsAllOf(len(desired.Nodes)) {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(desired.Nodes), func(other string) bool { return other == name })
		warnings = append(warnings, fmt.Sprintf(
			"the desired replicas of %s went from %d to %d, because it may only be on %s. "+
				"To add one, run `ollamamax place %[1]s --also NODE`",
			m.Name, len(desired.Nodes), len(others), strings.Join(others, ", ")))
	}
	return warnings
}
