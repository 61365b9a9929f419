package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/mdp/qrterminal/v3"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/input"
)

func inviteCommand() *cobra.Command {
	var request api.KeyRequest
	var address string
	var cmd *cobra.Command
	cmd = actionCommand("invite NAME", "Create a link that gives a person access", 1, "one NAME", func(ctx context.Context, c *api.Client, args []string) (string, error) {
		return invite(ctx, cmd, c, api.InvitationRequest{
			User: args[0], Role: request.Role, Models: request.Models, Limits: request.Limits, NoReserve: request.NoReserve,
			Priority: request.Priority, Address: address,
		})
	})
	keyFlags(cmd, &request)
	cmd.Flags().StringVar(&address, "address", "", "begin the link with this `URL`, such as that of a proxy (default: a machine's address)")
	return cmd
}

// invite creates an invitation and returns its link. At a terminal it also prints the link as a QR code.
func invite(ctx context.Context, cmd *cobra.Command, c *api.Client, request api.InvitationRequest) (string, error) {
	var i api.Invitation
	if err := c.Call(ctx, http.MethodPost, "/api/v1/invitations", request, &i); err != nil {
		return "", err
	}
	if isTerminal(cmd.OutOrStdout()) {
		qrterminal.GenerateHalfBlock(i.Link, qrterminal.L, cmd.OutOrStdout())
		fmt.Fprintf(cmd.ErrOrStderr(), "Send this link to %s, or let them scan it. It works once, until %s.\n", i.User, i.ExpiresAt.Local().Format("Jan 2 15:04"))
	}
	sayRestoredRights(cmd, i.User, i.Restored)
	if i.OtherKeys > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s has %d keys already. If you meant somebody else, revoke this invitation and choose another name.\n", i.User, i.OtherKeys)
	}
	return i.Link, nil
}

func keyCommand() *cobra.Command {
	return groupCommand("key", "Create, list, change and revoke the keys of people and programs", createKeyCommand(), addKeyCommand(),
		listCommand("list", "List the keys", "/api/v1/keys", printKeys), changeKeyCommand(),
		actionCommand("revoke ID", "Revoke a key or an invitation, given its id or the key itself", 1, "one ID", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			id := keyID(args[0])
			_, err := c.Do(ctx, http.MethodDelete, "/api/v1/keys/"+url.PathEscape(id), nil)
			return "revoked " + id, err
		}))
}

func printKeys(w *tabwriter.Writer, l api.Keys) {
	fmt.Fprintln(w, "ID\tUSER\tROLE\tKIND\tMODELS\tLIMITS\tMADE\tEXPIRES")
	for _, k := range l.Keys {
		expires := "never"
		if k.ExpiresAt != nil {
			expires = k.ExpiresAt.Format(time.RFC3339)
		}
		models, limited := cmp.Or(strings.Join(k.Models, ", "), "all"), (*limits)(&k.Limits).String()
		if k.NoReserve {
			limited = strings.TrimPrefix(limited+", no reserve", ", ")
		}
		if k.Priority != "" {
			limited = strings.TrimPrefix(limited+", "+k.Priority+" priority", ", ")
		}
		made := k.CreatedAt.Format(time.RFC3339)
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", k.ID, k.User, k.Role, k.Kind, models, cmp.Or(limited, "-"), made, expires)
	}
}

// keyFlags adds the flags that all commands for new keys have.
func keyFlags(cmd *cobra.Command, request *api.KeyRequest) {
	cmd.Flags().Var((*patterns)(&request.Models), "models", "allow only models that match a `PATTERN`, such as 'llama*,qwen3'; may be repeated (default: all models)")
	cmd.Flags().Var((*limits)(&request.Limits), "limit", "limit the use: a `LIMIT` such as 600/m, 5000/d, '100k tokens/m' or '4 streams'; may be repeated")
	cmd.Flags().BoolVar(&request.NoReserve, "no-reserve", false, "never send this key's prompts to a reserve, outside this cluster")
	cmd.Flags().StringVar(&request.Priority, "priority", "", "the place of this key's prompts in the queue: `PRIORITY` is high, normal or low (default: normal)")
	cmd.Flags().StringVar(&request.Role, "role", "", "what the key allows: `ROLE` is viewer, user, operator or administrator (default: user; for a person from a backup, the earlier role)")
}

func expiresFlag(cmd *cobra.Command, request *api.KeyRequest) {
	cmd.Flags().StringVar(&request.Expires, "expires", "", "how long the key is valid: a `duration` such as 90d (default: until you revoke it)")
}

// patterns collects the values of --models.
type patterns []string

func (p *patterns) Set(text string) error {
	more := input.List(text)
	if len(more) == 0 { // an empty variable in a script must not allow all models
		more = []string{""} // the node refuses it
	}
	*p = append(*p, more...)
	return nil
}

func (p *patterns) String() string { return strings.Join(*p, ",") }

func (p *patterns) Type() string { return "list" }

// limits collects the values of --limit, which may be repeated.
type limits []cluster.Limit

func (l *limits) Set(text string) error {
	more, err := cluster.ParseLimits(text)
	*l = append(*l, more...)
	return err
}

func (l *limits) String() string {
	var texts []string
	for _, one := range *l {
		texts = append(texts, one.String())
	}
	return strings.Join(texts, ", ")
}

func (l *limits) Type() string { return "limit" }

func createKeyCommand() *cobra.Command {
	var request api.KeyRequest
	var cmd *cobra.Command
	cmd = actionCommand("create --name NAME", "Create a key for a program, and print only the key", 0, "no arguments but --name NAME", func(ctx context.Context, c *api.Client, _ []string) (string, error) {
		if request.User == "" {
			return "", usageError{errors.New("name the program or person with --name, such as --name open-webui")}
		}
		var k api.Key
		err := c.Call(ctx, http.MethodPost, "/api/v1/keys", request, &k)
		if err == nil && isTerminal(cmd.OutOrStdout()) {
			fmt.Fprintln(cmd.ErrOrStderr(), "Enter this key as the program's API key (Authorization: Bearer). It is not shown again.")
		}
		sayRestoredRights(cmd, k.User, k.Restored)
		return k.Key, err
	})
	cmd.Flags().StringVar(&request.User, "name", "", "`NAME` of the program or the person")
	keyFlags(cmd, &request)
	expiresFlag(cmd, &request)
	return cmd
}

func addKeyCommand() *cobra.Command {
	var request api.KeyRequest
	var cmd *cobra.Command
	cmd = actionCommand("add NAME FILE.pub", "Let a person's ollama command sign in with its key, ~/.ollama/id_ed25519.pub", 2, "a NAME and a public key", func(ctx context.Context, c *api.Client, args []string) (string, error) {
		var err error
		request.User = args[0]
		if request.PublicKey, err = readPublicKey(args[1]); err != nil {
			return "", err
		}
		var k api.Key
		if err := c.Call(ctx, http.MethodPost, "/api/v1/keys", request, &k); err != nil {
			return "", err
		}
		sayRestoredRights(cmd, k.User, k.Restored)
		who := k.User + " can use the models now"
		if k.OtherKeys > 0 {
			who = fmt.Sprintf("%s has %d keys now", k.User, k.OtherKeys+1)
		}
		return who + ". On the machine with this key, set OLLAMA_AUTH=1", nil
	})
	cmd.Long = cmd.Short + ".\nIf that machine has no such file: mkdir -p ~/.ollama; ssh-keygen -t ed25519 -N '' -f ~/.ollama/id_ed25519\n" +
		"On Windows, Ollama makes the file when it first starts."
	keyFlags(cmd, &request)
	expiresFlag(cmd, &request)
	return cmd
}

func userCommand() *cobra.Command {
	return groupCommand("user", "List, change and remove the people and programs that have keys", changeUserCommand(),
		listCommand("list", "List the people and programs that have keys", "/api/v1/users", func(w *tabwriter.Writer, l api.People) {
			if len(l.Users) == 0 {
				fmt.Fprintln(w, "Nobody has a key. `ollamamax invite NAME` invites a person, `ollamamax key create --name NAME` creates a key for a program")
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
		}),
		actionCommand("remove NAME", "Revoke all keys and invitations of a person or a program", 1, "one NAME", func(ctx context.Context, c *api.Client, args []string) (string, error) {
			_, err := c.Do(ctx, http.MethodDelete, "/api/v1/users/"+url.PathEscape(args[0]), nil)
			return args[0] + " has no keys now", err
		}))
}
