package main

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// advised matches a command in backquotes. A command with "there" before it, or with "there" or "on" behind it, is for
// another machine.
var advised = regexp.MustCompile("(there )?`(sudo )?ollamamax ([^`\n]+)`( there| on )?")

// adviser completes the commands that a text advises, so that they work in this terminal. Nodes write most of these texts,
// and do not know how the user has started this program.
type adviser struct {
	finding *sync.Mutex // guards root: a search changes its commands, and many goroutines write the log
	root    *cobra.Command
	flags   map[string]string // the user's flags that choose a node, by flag name
	remote  bool              // that node is on another machine
}

// newAdviser returns the adviser for the command that the user has typed.
func newAdviser(typed *cobra.Command) adviser {
	a := adviser{finding: new(sync.Mutex), root: typed.Root(), flags: map[string]string{}}
	for _, name := range nodeFlags() {
		if f := typed.Flags().Lookup(name); f != nil && f.Changed {
			a.flags[name] = f.Value.String()
		}
	}
	if address, _ := typed.Flags().GetString("api"); address != "" { // not every command has it
		a.remote = !(&clientFlags{api: address, remote: true}).onThisMachine()
	}
	return a
}

func nodeFlags() []string { return []string{"api", "config", "data-dir"} }

// complete returns the text with this program's path and the user's flags in each advised command.
func (a adviser) complete(text string) string {
	return advised.ReplaceAllStringFunc(text, func(match string) string {
		part := advised.FindStringSubmatch(match)
		elsewhere, sudo, arguments := part[1]+part[4] != "", part[2], part[3]
		words := strings.Fields(arguments)
		a.finding.Lock()
		defer a.finding.Unlock()
		cmd, _, err := a.root.Find(words)
		if err != nil || elsewhere {
			return match
		}
		if !slices.Contains(words, "--help") {
			if a.remote && cmd.Flags().Lookup("api") == nil { // such as install, which would have to run on the remote node's machine
				return match
			}
			for _, name := range nodeFlags() {
				if value := a.flags[name]; value != "" && cmd.Flags().Lookup(name) != nil && !slices.Contains(words, "--"+name) {
					arguments += " --" + name + " " + cluster.Quote(runtime.GOOS, value)
				}
			}
		}
		return "`" + sudo + programName(sudo != "") + " " + arguments + "`"
	})
}

// programName returns what a user types to run OllamaMax. sudo has a PATH of its own, without folders such as ~/go/bin.
func programName(withSudo bool) string {
	const name = "ollamamax"
	path, err := exec.LookPath(name)
	if err == nil && (!withSudo || slices.Contains([]string{"/usr/local/bin", "/usr/bin", "/bin"}, filepath.Dir(path))) {
		return name
	}
	if err != nil {
		if path, err = exec.LookPath(thisService().Program); err != nil { // install may run from a temporary folder
			path, _ = os.Executable() // "" if the system does not tell
		}
	}
	return cluster.QuoteProgram(runtime.GOOS, cmp.Or(path, name))
}

// completeOutput completes the advice in the output of a command, unless the output is data or a screen.
func completeOutput(cmd *cobra.Command, _ []string) {
	asJSON, _ := cmd.Flags().GetBool("json") // not every command has it
	advises := cmd.Flags().Lookup("api") != nil || slices.Contains([]string{"install", "uninstall", "recover"}, cmd.Name())
	advises = advises || strings.HasPrefix(cmd.CommandPath(), "ollamamax cache")
	a := newAdviser(cmd)
	if advises && !asJSON && cmd.Name() != "top" && cmd.CommandPath() != "ollamamax config show" {
		cmd.SetOut(adviceWriter{cmd.OutOrStdout(), a})
	}
	cmd.SetErr(adviceWriter{cmd.ErrOrStderr(), a})
}

// adviceWriter completes the advice in each piece of text that is written.
type adviceWriter struct {
	out io.Writer
	adviser
}

func (w adviceWriter) Write(text []byte) (int, error) {
	if _, err := io.WriteString(w.out, w.complete(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// adviceHandler completes the advice in the messages of a log.
type adviceHandler struct {
	slog.Handler
	adviser
}

func (h adviceHandler) Handle(ctx context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "`") {
		r.Message = h.complete(r.Message)
	}
	return h.Handler.Handle(ctx, r)
}

func (h adviceHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return adviceHandler{h.Handler.WithAttrs(attrs), h.adviser}
}

func (h adviceHandler) WithGroup(name string) slog.Handler {
	return adviceHandler{h.Handler.WithGroup(name), h.adviser}
}
