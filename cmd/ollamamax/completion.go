package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// completionTimeout is how long tab completion waits for the node.
const completionTimeout = time.Second

// choices returns the values that an argument or a flag may have.
type choices func(*cobra.Command) []string

// completable matches the names that are safe to offer. Engines choose the names of their models, and a shell would interpret some
// characters.
var completable = regexp.MustCompile(`^\w[\w.:/@+-]*$`)

// addCompletion tells the shells what the arguments and flags of a command, and of the commands below it, can be.
func addCompletion(cmd *cobra.Command) {
	for _, below := range cmd.Commands() {
		addCompletion(below)
	}
	if cmd.HasParent() {
		cmd.ValidArgsFunction = completeArgument
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if value, _ := pflag.UnquoteUsage(f); !isPath(value) {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, completeFlag(f)) // fails only for a second call
		}
	})
}

// isPath reports whether a word of the help, such as FILE.csv, stands for a path. Shells complete those themselves.
func isPath(word string) bool {
	return strings.HasPrefix(word, "FILE") || word == "DIR" || word == "PATH"
}

// completeArgument completes an argument according to its placeholder in the usage line, such as MODEL in "rm MODEL".
func completeArgument(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	words := strings.Fields(cmd.Use)[1:]
	if len(args) >= len(words) {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	word := strings.Trim(words[len(args)], "[]")
	if isPath(word) {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return offer(cmd, argumentChoices(cmd.Parent().Name(), word), "", typed), cobra.ShellCompDirectiveNoFileComp
}

func argumentChoices(parent, word string) choices {
	switch word {
	case "NODE":
		return nodeNames
	case "MODEL":
		return modelNames
	}
	return map[string]choices{
		"user NAME":   listed("/api/v1/users", "users.#.name"),
		"key NAME":    listed("/api/v1/users", "users.#.name"),
		"key KEY":     listed("/api/v1/keys", "[keys.#.user,keys.#.id]|@flatten"),
		"token ID":    listed("/api/v1/tokens", "tokens.#.id"),
		"plans ID":    listed("/api/v1/plans", "plans.#.id"),
		"engine NAME": listed(enginesPath, `engines.#(name!="main")#.name`),
	}[parent+" "+word]
}

func completeFlag(f *pflag.Flag) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		earlier := ""
		if f.Value.Type() == "list" {
			earlier = typed[:strings.LastIndex(typed, ",")+1]
		}
		return offer(cmd, flagChoices(f.Name), earlier, typed), cobra.ShellCompDirectiveNoFileComp
	}
}

func flagChoices(name string) choices {
	return map[string]choices{
		"nodes": nodeNames, "also": nodeNames, "remove": nodeNames, "models": modelNames,
		"role":      oneOf(cluster.UserRoles()...),
		"priority":  oneOf("high", "normal", "low"),
		"engine":    oneOf("ollama", "llama-server", "openai", "none"),
		"log-level": oneOf("debug", "info", "warn", "error"),
		"decimal":   oneOf("point", "comma"),
		"replicas":  oneOf("all"),
	}[name]
}

// offer returns the choices that begin with the typed text. earlier is the finished part of a list, such as "a,b,".
func offer(cmd *cobra.Command, all choices, earlier, typed string) (offered []string) {
	if all == nil {
		return nil
	}
	for _, name := range all(cmd) {
		isNew := !slices.Contains(strings.Split(earlier, ","), name) && !slices.Contains(offered, earlier+name)
		if isNew && completable.MatchString(name) && strings.HasPrefix(earlier+name, typed) {
			offered = append(offered, earlier+name)
		}
	}
	return offered
}

func oneOf[T ~string](words ...T) choices {
	return func(*cobra.Command) (names []string) {
		for _, word := range words {
			names = append(names, string(word))
		}
		return names
	}
}

func nodeNames(cmd *cobra.Command) []string { return listed("/api/v1/nodes", "nodes.#.name")(cmd) }

func modelNames(cmd *cobra.Command) []string { return listed("/api/v1/models", "models.#.name")(cmd) }

// listed returns the choices that a route of the node lists at a gjson path. If the node does not respond, there are none, because an error
// message would appear in the middle of the user's command line.
func listed(route, path string) choices {
	return func(cmd *cobra.Command) (names []string) {
		var f clientFlags
		f.api, _ = cmd.Flags().GetString("api") // each command with such choices has both flags
		f.token, _ = cmd.Flags().GetString("token")
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		body, _ := f.get(ctx, route)
		for _, name := range gjson.GetBytes(body, path).Array() {
			names = append(names, name.Str)
		}
		return names
	}
}
