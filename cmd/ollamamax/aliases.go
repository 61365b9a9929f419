package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// addAliases adds the names that users know from ollama, docker and kubectl.
func addAliases(root *cobra.Command) {
	commandAliases := map[string][]string{
		"models": {"ls", "list", "model"},
		"stop":   {"unload"},
		"nodes":  {"node"},
		"plans":  {"plan"},
		"engine": {"engines"},
		"key":    {"keys"},
		"token":  {"tokens"},
		"user":   {"users"},
		"logs":   {"log"},
	}
	subcommandAliases := map[string][]string{
		"list":   {"ls"},
		"remove": {"rm"},
		"revoke": {"rm", "remove"},
	}

	for _, cmd := range root.Commands() {
		cmd.Aliases = commandAliases[cmd.Name()]
		for _, sub := range cmd.Commands() {
			sub.Aliases = subcommandAliases[sub.Name()]
		}
	}
}

// listArgs checks the arguments of a command that prints a list. It accepts only ls or list, as in `docker node ls`.
func listArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && (args[0] == "ls" || args[0] == "list") {
		args = args[1:]
	}
	return noArgs(cmd, args)
}

// similarCommands returns the subcommands whose names resemble a word. It leaves out those that remove something, because a similar
// spelling does not show that the user wants that.
func similarCommands(cmd *cobra.Command, word string) []string {
	removals := []string{"remove", "rm", "leave", "revoke"}
	return slices.DeleteFunc(cmd.SuggestionsFor(word), func(name string) bool { return slices.Contains(removals, name) })
}

// hintFor says what to run instead of a subcommand that other tools have and cmd does not. It returns "" for any other word.
func hintFor(cmd *cobra.Command, word string) string {
	switch strings.TrimPrefix(cmd.CommandPath()+" "+word, "ollamamax ") {
	case "run", "show", "create", "push":
		return ollamaCommandHint(cmd.Context(), word+" MODEL")
	case "cp":
		return ollamaCommandHint(cmd.Context(), "cp SOURCE DESTINATION")
	case "move", "mv":
		return "to move a model, run `ollamamax place MODEL --also NODE`, and once that copy is complete, " +
			"`ollamamax place MODEL --remove OLD_NODE`"
	case "restart":
		return fmt.Sprintf("to restart the service, run `%s`", thisService().Restart)
	case "join", "nodes add", "nodes join":
		return "to join a cluster, run `ollamamax token create` on one of its nodes. Then, on the new machine, run " +
			asAdministrator("ollamamax install --join TOKEN") + " or `ollamamax serve --join TOKEN`"
	case "reserve", "nodes reserve":
		return "to keep this machine for yourself for a while, run `ollamamax drain --for 3h`"
	case "unreserve", "nodes undrain":
		return "to send a node requests again, run `ollamamax undrain NODE`"
	case "nodes rm", "nodes remove":
		return "to remove a node, run `ollamamax remove NODE`"
	case "nodes drain":
		return "to drain a node, run `ollamamax drain NODE`"
	case "models pull":
		return "to pull a model, run `ollamamax pull MODEL`"
	case "models rm", "models remove":
		return "to delete a model, run `ollamamax rm MODEL`"
	case "plans rm", "plans remove":
		return "to cancel a plan, run `ollamamax plans cancel ID`"
	case "user add", "user create":
		return "to add a user, run `ollamamax key create NAME`, or `ollamamax invite NAME` if a node is exposed on the network"
	}
	return ""
}
