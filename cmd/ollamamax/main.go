// Command ollamamax joins the Ollamas of several machines into one fault-tolerant cluster. Each subcommand has its own file;
// main.go only dispatches.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// version is set by the linker.
var version = "dev"

const ( // exit statuses
	failed     = 1
	wrongUsage = 2
)

// usageError marks a mistake on the command line. The program then exits with wrongUsage.
type usageError struct{ error }

func main() {
	endSignals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if isTerminal(os.Stdin) { // closing the terminal's window sends SIGHUP; for a service SIGHUP means reload
		endSignals = append(endSignals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), endSignals...)
	go func() {
		<-ctx.Done()
		stop() // a second signal ends the program at once, unless the command handles it
	}()
	if err := root().ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "ollamamax:", plaintext.Message(err.Error()))
		if errors.As(err, new(usageError)) {
			os.Exit(wrongUsage)
		}
		os.Exit(failed)
	}
}

func root() *cobra.Command {
	cmd := &cobra.Command{
		Use:           "ollamamax",
		Short:         "One fault-tolerant cluster of all your Ollamas",
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version,
		Args:          noArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.SetVersionTemplate(versionText())
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usageError{fmt.Errorf("%w: see `%s --help`", err, cmd.CommandPath())}
	})
	cmd.AddCommand(serveCommand(), demoCommand(), installCommand(), uninstallCommand(), configCommand(), recoverCommand(), versionCommand())
	cmd.AddCommand(statusCommand(), topCommand(), nodesCommand(), requestsCommand(), faultsCommand(), plansCommand(), explainCommand(), networkCommand(), doctorCommand(), uiCommand(), dnsCommand())
	cmd.AddCommand(inviteCommand(), keyCommand(), userCommand(), usageCommand(), auditCommand())
	cmd.AddCommand(memberCommands()...)
	cmd.AddCommand(modelCommands()...)
	cmd.AddCommand(engineCommand(), backupCommand(), restoreCommand())
	cmd.SuggestionsMinimumDistance = 2 // letters
	cmd.CompletionOptions.HiddenDefaultCmd = true
	return cmd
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
			return usageError{fmt.Errorf("give %s: see `%s --help`", description, cmd.CommandPath())}
		}
		return nil
	}
}
