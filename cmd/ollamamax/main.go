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
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/logfile"
)

// The exit statuses after an error.
const (
	exitFailure = 1
	exitUsage   = 2
)

// usageError marks a mistake on the command line. The program then exits with exitUsage.
type usageError struct{ error }

func isUsageError(err error) bool { return errors.As(err, new(usageError)) }

func main() {
	build, _ := debug.ReadBuildInfo()
	version = versionOf(commit, build)

	// At a terminal, SIGHUP means that the window was closed. For a service it means reload.
	endSignals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if isTerminal(os.Stdin) {
		endSignals = append(endSignals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), endSignals...)
	go func() {
		<-ctx.Done()
		// From now on, a second signal ends the program at once, unless the command handles it.
		stop()
	}()

	enableANSI(os.Stdout)
	logfile.LimitServiceLog(ctx, os.Stderr)
	os.Exit(start(ctx, os.Args[1:]))
}

// start runs the program, and returns its exit status.
func start(ctx context.Context, args []string) int {
	// Cobra would refuse to run if Explorer is the parent, as it is after a double click and at login.
	cobra.MousetrapHelpText = ""

	// A double click passes no arguments, and Windows' list of installed apps runs a bare uninstall of a per-user installation.
	// Anything else may be a script, which also gives a command a console of its own when it elevates it.
	w := ownWindow()

	// The Start menu runs ui, whose error would vanish with the window. A double click starts a stopped node, or says what is wrong.
	if w != nil && slices.Equal(args, []string{"ui"}) {
		if _, err := dispatch(ctx, root()); err == nil {
			return 0
		}
		args = nil
	}

	isUninstall := w != nil && slices.Equal(args, []string{"uninstall"}) && thisService().IsPerUser()
	if w == nil || (len(args) > 0 && !isUninstall) {
		return execute(ctx, root())
	}

	ctx = context.WithValue(ctx, windowKey{}, w)
	defer w.waitForKey(ctx)
	if isUninstall {
		return execute(ctx, root())
	}

	click := doubleClick{window: w, pc: thisComputer{}, version: version}
	if err := click.run(ctx); err != nil {
		fmt.Fprintln(w.out, "\nError:", errorText(root(), err))
		return exitFailure
	}
	return 0
}

// execute runs the command that the program's arguments name, prints its error, and returns the exit status.
func execute(ctx context.Context, program *cobra.Command) int {
	// The plain stream is saved first. completeOutput wraps it in a writer that completes suggested commands, as errorText does too.
	stderr := program.ErrOrStderr()
	cmd, err := dispatch(ctx, program)
	if err == nil {
		return 0
	}

	fmt.Fprintln(stderr, "ollamamax:", errorText(cmd, err))
	if isUsageError(err) {
		return exitUsage
	}
	return exitFailure
}

// dispatch runs the command that the program's arguments name, and returns it with its error.
func dispatch(ctx context.Context, program *cobra.Command) (*cobra.Command, error) {
	program.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		// Nobody can type a command into a window of the program's own, and a new terminal has the program on its PATH.
		if windowOf(cmd.Context()) == nil {
			completeOutput(cmd, args)
		}
		return readPipedSecret(cmd, args)
	}
	return program.ExecuteContextC(ctx)
}

// errorText returns the error of a command as the user sees it. The commands that it suggests are completed with this program's path and
// the user's flags.
func errorText(cmd *cobra.Command, err error) string {
	advice := newAdviser(cmd)
	text := err.Error()

	apiFlag := cmd.Flags().Lookup("api")
	isNetworkError := errors.As(err, new(*net.OpError))
	if apiFlag != nil && isNetworkError {
		// No node responds at that address, so suggested commands must not repeat it.
		delete(advice.flags, "api")

		// The flag's default value is $OLLAMAMAX_API.
		addressGiven := apiFlag.Changed || apiFlag.DefValue != ""
		if note := readOllamaHost().noNodeNote(); note != "" && !addressGiven {
			text += "\n" + note
		}
	}
	return advice.complete(plaintext.Message(text))
}

// description says what the program is, in the help and in the man page.
const description = "OllamaMax runs beside the Ollama on each of your machines, and joins them into one fault-tolerant cluster.\n" +
	"Point any Ollama, OpenAI or Anthropic client at port 11435 of any node, and it can use every model in the cluster.\n" +
	"To try it on a single machine, start with the demo command. Aliases such as ls, unload and key rm work too."

// firstCommands returns the beginning of the help: the commands that a newcomer needs, in the order of their use.
func firstCommands(system string) string {
	install := "sudo ollamamax install   Run a node beside this machine's Ollama"
	if system == "windows" {
		install = "ollamamax install        Run a node beside this machine's Ollama"
	}

	return `Get started:
  ` + install + `
  ollamamax token create   Print the command that adds another machine
  ollamamax status         Show the nodes of the cluster
  ollamamax ui             Open the web UI
  ollamamax doctor         Find out what is wrong, and what to do
`
}

// root returns the program's tree of commands.
func root() *cobra.Command {
	cmd := &cobra.Command{
		Use:           "ollamamax",
		Short:         "Turn the machines that run Ollama into one fault-tolerant cluster",
		Long:          firstCommands(runtime.GOOS) + "\n" + description,
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version,
		Args:          noArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.SetVersionTemplate(versionText())
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		// In `ollamamax run --verbose`, the mistake to explain is the unknown command, and not its flag.
		if args := cmd.Flags().Args(); len(args) > 0 && hintFor(cmd, args[0]) != "" {
			return noArgs(cmd, args)
		}
		return usageError{fmt.Errorf("%w: see `%s --help`", err, cmd.CommandPath())}
	})

	addGroup(cmd, everydayTitle)
	addGroup(cmd, "Install and run", demoCommand(), serveCommand(), connectCommand(), installCommand(), uninstallCommand(), configCommand())
	cmd.AddCommand(ollamaPortCommand(), superviseCommand(), firewallCommand())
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

	arrangeHelp(cmd)
	addAliases(cmd)
	addCompletion(cmd)
	cmd.SetHelpCommandGroupID(help)
	cmd.SetCompletionCommandGroupID(help)
	cmd.InitDefaultCompletionCmd()
	cmd.SuggestionsMinimumDistance = 2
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
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  noArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// noArgs refuses any argument.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if hint := hintFor(cmd, args[0]); hint != "" {
		return usageError{fmt.Errorf("unknown command %q: %s", args[0], hint)}
	}

	help := "see `" + cmd.CommandPath() + " --help`"
	if similar := similarCommands(cmd, args[0]); len(similar) > 0 {
		help = "did you mean " + similar[0] + "?"
	}
	return usageError{fmt.Errorf("unknown command or argument %q: %s", args[0], help)}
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

// atMostOneArg is like exactArgs for a command whose only argument is optional.
func atMostOneArg(description string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return exactArgs(1, description)(cmd, args)
	}
}
