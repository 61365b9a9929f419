package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/mdp/qrterminal/v3"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/input"
)

func inviteCommand() *cobra.Command {
	var request api.KeyRequest
	var address string
	var allowCloud bool
	var cmd *cobra.Command
	cmd = actionCommand("invite NAME", "Invite a user with a one-time link that creates their API key", 1, "one NAME",
		func(ctx context.Context, c *api.Client, _ []string) (string, error) {
			noFallback, err := chosenBar(cmd, request.NoFallback, allowCloud)
			if err != nil {
				return "", err
			}
			return invite(ctx, cmd, c, api.InvitationRequest{
				User:       request.User,
				Role:       request.Role,
				Models:     request.Models,
				Limits:     request.Limits,
				NoFallback: noFallback,
				Expires:    request.Expires,
				Priority:   request.Priority,
				NoInherit:  request.NoInherit,
				Address:    withScheme(address),
			})
		})

	takeUserName(cmd, &request.User)
	keyFlags(cmd, &request)
	allowCloudFlag(cmd, &allowCloud, " (default: only for operators and admins)")
	cmd.Flags().StringVar(&request.Expires, "expires", "",
		"when the user's API key expires: a `duration` from now, such as 30d (default: never); the link itself works for at most a day")
	cmd.Flags().StringVar(&address, "address", "", "base `URL` of the link, such as that of a reverse proxy (default: a node's address)")
	return cmd
}

// withScheme adds http:// to an address that has no scheme.
func withScheme(address string) string {
	address = input.Unquote(address)
	if address == "" || strings.Contains(address, "://") {
		return address
	}
	return "http://" + address
}

// invite creates an invitation and returns its link. At a terminal it also prints the link as a QR code.
func invite(ctx context.Context, cmd *cobra.Command, c *api.Client, request api.InvitationRequest) (string, error) {
	if err := cluster.CheckUserName(request.User); err != nil {
		return "", err
	}
	if u, err := url.Parse(request.Address); err == nil && slices.Contains([]string{"api", "v1", "ui"}, path.Base(u.Path)) {
		fmt.Fprintf(cmd.ErrOrStderr(),
			"Warning: --address ends in /%s. Leave that out, unless a reverse proxy serves the whole node there.\n", path.Base(u.Path))
	}

	var invitation api.Invitation
	if err := c.Call(ctx, http.MethodPost, "/api/v1/invitations", request, &invitation); err != nil {
		return "", err
	}
	if isTerminal(cmd.OutOrStdout()) {
		qrterminal.GenerateHalfBlock(invitation.Link, qrterminal.L, cmd.OutOrStdout())
		fmt.Fprintf(cmd.ErrOrStderr(), "Send this link to %s, or let them scan it. It works once, until %s.\n",
			invitation.User, invitation.ExpiresAt.Local().Format("Jan 2 15:04"))
		if invitation.NoFallback {
			fmt.Fprintf(cmd.ErrOrStderr(), "It includes neither Ollama's cloud nor fallback providers. "+
				"To add them, run `ollamamax user change %s --allow-cloud`.\n", invitation.User)
		}
	}

	if invitation.KeyExpiresAt != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "The API key of %s expires on %s.\n",
			invitation.User, invitation.KeyExpiresAt.Local().Format("Jan 2 2006 15:04"))
	}
	printRestoredRights(cmd, invitation.User, invitation.Restored)
	printInheritedRights(cmd, invitation.User, invitation.Inherited)
	warnOfRestrictedAdmin(cmd, invitation.User, cluster.UserRole(strings.ToLower(request.Role)), request.Models)
	warnOfUnmatched(ctx, cmd, c, request.Models)
	if invitation.OtherKeys > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(),
			"%s already has API keys (%d). If you meant somebody else, revoke this invitation and choose another name.\n",
			invitation.User, invitation.OtherKeys)
	}
	return invitation.Link, nil
}

func keyCommand() *cobra.Command {
	const revokeShort = "Revoke an API key or an invitation, given its id, its user's name or the key itself"
	return groupCommand("key", "Create, list, change, rotate and revoke API keys",
		createKeyCommand(),
		addKeyCommand(),
		listCommand("list", "List the API keys and invitations", "/api/v1/keys", printKeys),
		changeKeyCommand(),
		rotateKeyCommand(),
		actionCommand("revoke KEY", revokeShort, 1, oneKey, revokeKey),
	)
}

// oneKey describes the KEY argument in usage errors.
const oneKey = "one KEY: its id, its user's name or the key itself"

func revokeKey(ctx context.Context, c *api.Client, args []string) (string, error) {
	id, err := keyID(ctx, c, args[0])
	if err != nil {
		return "", err
	}
	_, err = c.Do(ctx, http.MethodDelete, "/api/v1/keys/"+url.PathEscape(id), nil)
	if err != nil {
		return "", err
	}
	return "revoked " + id + unreachedNodesNote(ctx, c), nil
}

// unreachedNodesNote returns a line about the nodes that a revocation has not reached, or "". Nodes that are online learn of
// a revocation before the API responds.
func unreachedNodesNote(ctx context.Context, c *api.Client) string {
	// The request fails for a caller who has just revoked their own key. There is no note then.
	var list api.Nodes
	_ = c.Call(ctx, http.MethodGet, "/api/v1/nodes", nil, &list)

	var names []string
	for _, n := range list.Nodes {
		if !n.Punctual() {
			names = append(names, n.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}
	return "\nThis has not reached " + strings.Join(names, ", ") + " yet. A node accepts a revoked key until it reconnects to the cluster."
}

func printKeys(w *tabwriter.Writer, l api.Keys) {
	fmt.Fprintln(w, "ID\tUSER\tROLE\tKIND\tMODELS\tLIMITS\tCREATED\tEXPIRES")
	for _, k := range l.Keys {
		expires := "never"
		if k.ExpiresAt != nil {
			expires = k.ExpiresAt.Format(time.RFC3339)
		}
		if k.KeyExpiresAt != nil {
			expires += " (its API key: " + k.KeyExpiresAt.Format(time.RFC3339) + ")"
		}
		models := cmp.Or(strings.Join(k.Models, ", "), "all")
		created := k.CreatedAt.Format(time.RFC3339)
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", k.ID, k.User, k.Role, k.Kind, models, limitsText(k, l), created, expires)
	}
}

// limitsText returns a key's cell in the LIMITS column, such as "60/m, 100/d (7 used), no fallback, low priority".
func limitsText(k api.Key, list api.Keys) string {
	used := func(key string, limit cluster.Limit) string {
		i := slices.IndexFunc(list.Quotas, func(q api.Quota) bool { return q.User == k.User && q.Key == key && q.Limit == limit })
		if i < 0 || list.Quotas[i].Used == 0 {
			return ""
		}
		return fmt.Sprintf(" (%d used)", list.Quotas[i].Used)
	}

	var parts []string
	for _, limit := range k.Limits {
		parts = append(parts, limit.String()+used(k.ID, limit))
	}
	for _, limit := range list.UserLimits {
		parts = append(parts, limit.String()+" per user"+used("", limit))
	}
	if k.NoFallback {
		parts = append(parts, "no fallback")
	}
	if k.Priority != "" {
		parts = append(parts, k.Priority+" priority")
	}

	return cmp.Or(strings.Join(parts, ", "), "-")
}

func createKeyCommand() *cobra.Command {
	var request api.KeyRequest
	var cmd *cobra.Command
	create := func(ctx context.Context, c *api.Client, _ []string) (string, error) {
		k, err := createKey(ctx, cmd, c, request)
		if err == nil && isTerminal(cmd.OutOrStdout()) {
			fmt.Fprintln(cmd.ErrOrStderr(), "Use this as the client's API key (Authorization: Bearer). It will not be shown again.")
		}
		return k.Key, err
	}

	cmd = actionCommand("create NAME", "Create an API key for an application or a user, and print it", 1, "one NAME", create)
	cmd.Example = "  ollamamax key create open-webui\n  ollamamax key create n8n --limit 60/m --limit '2M tokens/d' --models 'qwen3*'"
	takeUserName(cmd, &request.User)
	keyFlags(cmd, &request)
	expiresFlag(cmd, &request)
	return cmd
}

// createKey creates an API key, and prints notes on rights that may surprise the user.
func createKey(ctx context.Context, cmd *cobra.Command, c *api.Client, request api.KeyRequest) (api.Key, error) {
	var k api.Key
	if err := cluster.CheckUserName(request.User); err != nil {
		return k, err
	}
	if err := c.Call(ctx, http.MethodPost, "/api/v1/keys", request, &k); err != nil {
		return k, err
	}

	printRestoredRights(cmd, k.User, k.Restored)
	printInheritedRights(cmd, k.User, k.Inherited)
	warnOfRestrictedAdmin(cmd, k.User, k.Role, k.Models)
	warnOfUnmatched(ctx, cmd, c, request.Models)
	return k, nil
}

func addKeyCommand() *cobra.Command {
	var request api.KeyRequest
	var cmd *cobra.Command
	cmd = actionCommand("add NAME FILE.pub", "Let a user's ollama command sign in with its public key, ~/.ollama/id_ed25519.pub", 2,
		"a NAME and a public key", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			var err error
			request.User = args[0]
			if request.PublicKey, err = readPublicKey(args[1]); err != nil {
				return "", err
			}
			k, err := createKey(ctx, cmd, c, request)
			if err != nil {
				return "", err
			}

			message := k.User + " can use the models now"
			if k.OtherKeys > 0 {
				message = fmt.Sprintf("%s has %d keys now", k.User, k.OtherKeys+1)
			}
			return message + ". On the machine that has the private key, set OLLAMA_AUTH=1", nil
		})

	cmd.Long = cmd.Short +
		".\nIf that machine has no such file: mkdir -p ~/.ollama; ssh-keygen -t ed25519 -N '' -f ~/.ollama/id_ed25519\n" +
		"On Windows, Ollama creates the file when it first starts."
	keyFlags(cmd, &request)
	expiresFlag(cmd, &request)
	return cmd
}

func userCommand() *cobra.Command {
	return groupCommand("user", "List, change and remove users",
		changeUserCommand(),
		listCommand("list", "List the users and applications that have API keys", "/api/v1/users", printUsers),
		actionCommand("remove NAME", "Remove a user, and revoke all their API keys and invitations", 1, "one NAME", removeUser),
	)
}

func printUsers(w *tabwriter.Writer, l api.Users) {
	if len(l.Users) == 0 {
		fmt.Fprintln(w, "There are no users yet. Create an API key with `ollamamax key create NAME`, "+
			"or run `ollamamax invite NAME` if a node is exposed on the network.")
		return
	}

	fmt.Fprintln(w, "NAME\tROLE\tKEYS")
	for _, u := range l.Users {
		keys := fmt.Sprint(u.Keys)
		if u.Invited {
			keys = "invited"
		} else if u.Keys == 0 {
			keys = "none (from a backup)"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", u.Name, u.Role, keys)
	}
}

func removeUser(ctx context.Context, c *api.Client, args []string) (string, error) {
	_, err := c.Do(ctx, http.MethodDelete, "/api/v1/users/"+url.PathEscape(args[0]), nil)
	if err != nil {
		return "", err
	}
	return "removed " + args[0] + ", and revoked all their API keys" + unreachedNodesNote(ctx, c), nil
}
