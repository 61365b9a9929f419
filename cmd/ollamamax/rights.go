package main

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func changeUserCommand() *cobra.Command {
	const short = "Change the role, limits or models of all keys of a person or a program"
	cmd := changeCommand("change NAME", short, func(name string) string { return "/api/v1/users/" + url.PathEscape(name) })
	cmd.Example = "  ollamamax user change alice --role operator\n  ollamamax user change alice --limit '2M tokens/d' --all-models"
	return cmd
}

func changeKeyCommand() *cobra.Command {
	const short = "Change the role, limits or models of one key, given its id or the key itself"
	return changeCommand("change ID", short, func(id string) string { return "/api/v1/keys/" + url.PathEscape(keyID(id)) })
}

// keyID returns the id for a text that is an id or a key. The key itself must not be sent or logged.
func keyID(text string) string {
	id := pastedKey(text)
	if strings.HasPrefix(id, cluster.KeyPrefix) {
		return cluster.KeyID(cluster.HashSecret(id))
	}
	return id
}

// changeCommand returns a command that changes the rights at a path, and prints the changed keys.
func changeCommand(use, short string, path func(arg string) string) *cobra.Command {
	var given api.KeyRequest
	var noLimits, allModels bool
	var cmd *cobra.Command
	change := func(ctx context.Context, c *api.Client, args []string) (string, error) {
		has := cmd.Flags().Changed
		if noLimits && has("limit") || allModels && has("models") {
			return "", usageError{errors.New("give either --limit or --no-limits, and either --models or --all-models")}
		}
		wish := api.Rights{
			Role: onlyIf(has("role"), given.Role), Priority: onlyIf(has("priority"), given.Priority),
			Limits:    onlyIf(noLimits || has("limit"), append([]cluster.Limit{}, given.Limits...)),
			Models:    onlyIf(allModels || has("models"), append([]string{}, given.Models...)),
			NoReserve: onlyIf(has("no-reserve"), given.NoReserve),
		}
		if wish == (api.Rights{}) {
			return "", usageError{errors.New("say what to change, such as --role operator or --limit '2M tokens/d'")}
		}
		var changed api.Keys
		err := c.Call(ctx, http.MethodPatch, path(args[0]), wish, &changed)
		if err == nil && len(changed.Keys) == 0 {
			return "the next key of " + args[0] + " gets these rights", nil
		}
		var text strings.Builder
		w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
		printKeys(w, changed)
		_ = w.Flush() // a Builder never fails
		return strings.TrimSpace(text.String()), err
	}
	cmd = actionCommand(use, short, 1, "one "+strings.TrimPrefix(use, "change "), change)
	cmd.Long = short + ".\nThe keys stay valid. What you do not name stays as it is."
	flags := cmd.Flags()
	flags.StringVar(&given.Role, "role", "", "the new `ROLE`: viewer, user, operator or administrator")
	flags.Var((*limits)(&given.Limits), "limit", "replace all limits: a `LIMIT` such as 600/m or '2M tokens/d'; may be repeated")
	flags.BoolVar(&noLimits, "no-limits", false, "remove all limits")
	flags.Var((*patterns)(&given.Models), "models", "allow only models that match a `PATTERN`, such as 'llama*,qwen3'; may be repeated")
	flags.BoolVar(&allModels, "all-models", false, "allow all models")
	flags.StringVar(&given.Priority, "priority", "", "the place in the queue: `PRIORITY` is high, normal or low")
	flags.BoolVar(&given.NoReserve, "no-reserve", false, "never send prompts to a reserve; --no-reserve=false allows it again")
	return cmd
}

// onlyIf returns a pointer to the value, or nil if it was not given.
func onlyIf[T any](given bool, value T) *T {
	if !given {
		return nil
	}
	return &value
}
