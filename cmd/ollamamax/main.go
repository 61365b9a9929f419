// Command ollamamax joins the Ollamas of several machines into one fault-tolerant cluster. Each subcommand has its own file;
// main.go only dispatches.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/lib/logfile"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const ( // exit statuses
	failed     = 1
	wrongUsage = 2
)

// usageError marks a mistake on the command line. The program then exits with wrongUsage.
type usageError struct{ error }

func main() {
	build, _ := debug.ReadBuildInfo() // nil if there is none
	version = versionOf(commit, build)
	endSignals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if isTerminal(os.Stdin) { // closing the terminal's window sends SIGHUP; for a service SIGHUP means reload
		endSignals = append(endSignals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), endSignals...)
	go func() {
		<-ctx.Done()
		stop() // a second signal ends the program at once, unless the command handles it
	}()
	logfile.LimitServiceLog(ctx, os.Stderr)
	os.Exit(execute(ctx, root()))
}

// execute runs the command that the program's arguments name, prints its error, and returns the exit status.
func execute(ctx context.Context, program *cobra.Command) int {
	stderr := program.ErrOrStderr() // completeOutput replaces it
	program.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		completeOutput(cmd, args)
		return readPipedSecret(cmd, args)
	}
	cmd, err := program.ExecuteContextC(ctx)
	if err == nil {
		return 0
	}
	fmt.Fprintln(stderr, "ollamamax:", errorText(cmd, err))
	if errors.As(err, new(usageError)) {
		return wrongUsage
	}
	return failed
}

// errorText returns the error of a command as the user gets it.
func errorText(cmd *cobra.Command, err error) string {
	a, text := newAdviser(cmd), err.Error()
	if address := cmd.Flags().Lookup("api"); address != nil && errors.As(err, new(*net.OpError)) {
		delete(a.flags, "api") // no node responds there, so advice must not repeat the address
		if note := readOllamaHost().noNodeNote(); note != "" && !address.Changed && address.DefValue == "" {
			text += "\n" + note
		}
	}
	return a.complete(plaintext.Message(text))
}

func root() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ollamamax",
		Short: "Turn the machines that run Ollama into one fault-tolerant cluster",
		Long: "OllamaMax runs beside the Ollama on each of your machines, and joins them into one fault-tolerant cluster.\n" +
			"Point any Ollama, OpenAI or Anthropic client at port 11435 of any node, and it can use every model in the cluster.\n" +
			"To try it on a single machine, start with the demo command. Aliases such as ls, unload and key rm work too.",
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version,
		Args:          noArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.SetVersionTemplate(versionText())
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if args := cmd.Flags().Args(); len(args) > 0 && hintFor(cmd, args[0]) != "" { // such as `run --verbose`
			return noArgs(cmd, args)
		}
		return usageError{fmt.Errorf("%w: see `%s --help`", err, cmd.CommandPath())}
	})
	addGroup(cmd, "Install and run", demoCommand(), serveCommand(), connectCommand(), installCommand(), uninstallCommand(), configCommand())
	cmd.AddCommand(ollamaPortCommand())
	addGroup(cmd, "Monitoring", statusCommand(), uiCommand(), topCommand(), requestsCommand(), historyCommand(), explainCommand(),
		networkCommand())
	addGroup(cmd, "Nodes and engines", append(memberCommands(), nodesCommand(), engineCommand(), cacheCommand(), dnsCommand())...)
	addGroup(cmd, "Models", modelCommands()...)
	addGroup(cmd, "Users and API keys", inviteCommand(), keyCommand(), userCommand(), usageCommand(), auditCommand())
	addGroup(cmd, "Troubleshooting and backup",
		doctorCommand(), logsCommand(), selftestCommand(), reportCommand(),
		faultsCommand(), plansCommand(), backupCommand(), restoreCommand(), recoverCommand())
	const help = "Help"
	addGroup(cmd, help, versionCommand(), manCommand())
	addAliases(cmd)
	addCompletion(cmd)
	cmd.SetHelpCommandGroupID(help)
	cmd.SetCompletionCommandGroupID(help)
	cmd.InitDefaultCompletionCmd()
	cmd.SuggestionsMinimumDistance = 2 // letters
	return cmd
}

// addGroup adds commands that the help lists under one title.
func addGroup(parent *cobra.Command, title string, commands ...*cobra.Command) {
	parent.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	parent.AddCommand(commands...)
}

// groupCommand returns a command that only has other commands below it.
func groupCommand(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: noArgs, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
	cmd.AddCommand(commands...)
	return cmd
}

// noArgs refuses any argument.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		help := "see `" + cmd.CommandPath() + " --help`"
		if hint := hintFor(cmd, args[0]); hint != "" {
			return usageError{fmt.Errorf("unknown command %q: %s", args[0], hint)}
		}
		if like := cmd.SuggestionsFor(args[0]); len(like) > 0 {
			help = "did you mean " + like[0] + "?"
		}
		return usageError{fmt.Errorf("unknown command or argument %q: %s", args[0], help)}
	}
	return nil
}

// exactArgs refuses any number of arguments but n. The error uses description, such as "one MODEL".
func exactArgs(n int, description string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return usageError{fmt.Errorf("expected %s: see `%s --help`", description, cmd.CommandPath())}
		}
		return nil
	}
}
