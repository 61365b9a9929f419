package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

func configCommand() *cobra.Command {
	return groupCommand("config", "Change, check, show or reload the configuration",
		checkConfigCommand(),
		exampleConfigCommand(),
		setConfigCommand(),
		unsetConfigCommand(),
		getConfigCommand(),
		showConfigCommand(),
		reloadConfigCommand(),
	)
}

func exampleConfigCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "example",
		Short: "Print an example configuration file that explains every setting and its default",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprint(cmd.OutOrStdout(), config.Example)
			return err
		},
	}
}

func reloadConfigCommand() *cobra.Command {
	return actionCommand("reload", "Reload the configuration file without a restart", 0, "no arguments",
		func(ctx context.Context, c *api.Client, _ []string) (string, error) {
			var done api.Reloaded
			if err := c.Call(ctx, http.MethodPost, "/api/v1/config/reload", nil, &done); err != nil {
				return "", err
			}

			text := "nothing has changed"
			if len(done.Changed) > 0 {
				text = "changed: " + strings.Join(done.Changed, ", ")
			}
			return text + restartNote(done.Waiting), nil
		})
}

func checkConfigCommand() *cobra.Command {
	var f clientFlags
	var file string
	cmd := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Check a configuration file for errors",
		Long: "Checks a configuration file for errors, and for settings that cannot work on this machine, " +
			"such as a missing certificate.\n" +
			"Without FILE, it checks the configuration file of the service, " +
			"and warns of the cluster's settings that the running node ignores.",
		Args: optionalFile(&file),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" {
				warnOfClusterSettings(cmd, &f)
			}
			return checkConfig(cmd, file, thisService().Config)
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&file, "config", "", "the `FILE` to check, instead of the argument")
	return cmd
}

// warnOfClusterSettings prints the warnings of `config get`. It prints nothing without a node, because a file is often checked before the
// node starts.
func warnOfClusterSettings(cmd *cobra.Command, f *clientFlags) {
	ctx, cancel := context.WithTimeout(cmd.Context(), 10*time.Second)
	defer cancel()

	var all api.ClusterConfig
	if body, err := f.get(ctx, clusterConfigPath); err == nil && json.Unmarshal(body, &all) == nil {
		printConflicts(cmd.ErrOrStderr(), all.Conflicts)
	}
}

// optionalFile lets a command take the file of --config as its argument.
func optionalFile(file *string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 && *file == "" {
			*file = args[0]
			args = args[1:]
		}
		return exactArgs(0, "at most one FILE")(cmd, args)
	}
}

// checkConfig checks a configuration file, or the service's if file is "".
func checkConfig(cmd *cobra.Command, file, serviceFile string) error {
	if file == "" {
		if _, err := os.Stat(serviceFile); errors.Is(err, fs.ErrNotExist) {
			return usageError{fmt.Errorf("the service's configuration file %s does not exist: run `ollamamax config check FILE`",
				serviceFile)}
		}
		file = serviceFile
		fmt.Fprintln(cmd.ErrOrStderr(), "Checking", file)
	}

	cfg, err := config.Load(file)
	if err != nil {
		return withRightsAdvice(err)
	}
	printWarnings(cmd, cfg)
	if err := cfg.Check(); err != nil {
		return err
	}

	fmt.Fprintln(cmd.OutOrStdout(), "ok")
	return nil
}

func showConfigCommand() *cobra.Command {
	var f clientFlags
	var file string
	cmd := &cobra.Command{
		Use:   "show [FILE]",
		Short: "Show the configuration of a node or a file, and where each setting comes from",
		Args:  optionalFile(&file),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file != "" {
				return showFile(cmd, file)
			}

			body, err := f.get(cmd.Context(), "/api/v1/config")
			unreachable := err != nil && !isAPIError(err)
			if unreachable && f.onThisMachine() && !cmd.Flags().Changed("api") {
				return showWithoutNode(cmd, err)
			}
			if err != nil {
				return err
			}

			var s api.Settings
			if err := json.Unmarshal(body, &s); err != nil {
				return fmt.Errorf("read settings: %w", err)
			}
			if note := restartNote(s.Waiting); note != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), strings.TrimPrefix(note, "\n"))
			}
			return printSettings(cmd.OutOrStdout(), s.Config, s.Sources)
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&file, "config", "", "show this configuration `FILE` (YAML) instead of the running configuration")
	return cmd
}

// showWithoutNode prints the settings with which a node would start here: those of the service, or else the defaults.
func showWithoutNode(cmd *cobra.Command, why error) error {
	file := ""
	what := "the defaults"
	if s := thisService(); s.Installed() {
		if _, err := config.Read(s.Config); err == nil || errors.Is(err, input.ErrEncoding) {
			file = s.Config
			what = "the settings in " + s.Config
		}
	}

	fmt.Fprintf(cmd.ErrOrStderr(), "These are %s. The running configuration could not be read: %s\n", what, plaintext.Message(why.Error()))
	return showFile(cmd, file)
}

// showFile prints the settings of a file, or the defaults if file is "".
func showFile(cmd *cobra.Command, file string) error {
	cfg, err := config.Load(file)
	if err != nil {
		return err
	}
	printWarnings(cmd, cfg)

	text, err := yaml.Marshal(cfg.Masked())
	if err != nil {
		return fmt.Errorf("write settings: %w", err)
	}
	return printSettings(cmd.OutOrStdout(), text, cfg.Sources)
}

func printWarnings(cmd *cobra.Command, cfg config.Config) {
	for _, warning := range cfg.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", plaintext.Message(warning))
	}
}

// restartNote returns a line break and a line that lists the settings that need a restart, or "" if there are none.
func restartNote(waiting []string) string {
	if len(waiting) == 0 {
		return ""
	}
	return "\nrestart OllamaMax for these to take effect: " + strings.Join(waiting, ", ")
}

// printSettings prints settings, given as YAML or JSON, as a configuration file. A comment says where each setting comes from, unless
// the setting has its default.
func printSettings(out io.Writer, text []byte, sources map[string]string) error {
	var tree yaml.MapSlice
	if err := yaml.UnmarshalWithOptions(text, &tree, yaml.UseOrderedMap()); err != nil {
		return fmt.Errorf("read settings: %w", err)
	}
	text, err := yaml.Marshal(tree)
	if err != nil {
		return fmt.Errorf("write settings: %w", err)
	}

	// The comments are added to the text, because the YAML library's own comments make an empty list invalid.
	// path follows the indentation, and holds the full name of the current setting, such as [api listen].
	var file strings.Builder
	var path []string
	for line := range strings.Lines(string(text)) {
		if match := settingLine.FindStringSubmatch(line); match != nil {
			indentation := match[1]
			name := match[2]
			depth := min(len(path), len(indentation)/yaml.DefaultIndentSpaces)
			path = append(path[:depth], name)
			if from := sources[strings.Join(path, ".")]; from != "" {
				line = strings.TrimSuffix(line, "\n") + " # " + plaintext.Line(from) + "\n"
			}
		}
		file.WriteString(line)
	}

	_, err = io.WriteString(out, file.String())
	return err
}

// settingLine matches the indentation and the name of a setting or a section.
var settingLine = regexp.MustCompile(`^( *)(\w+):`)
