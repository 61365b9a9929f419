package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"gotest.tools/v3/golden"
)

func TestTheReferenceMatchesTheCommands(t *testing.T) {
	t.Setenv("OLLAMAMAX_API", "") // the default of --api
	const file = "../../docs/reference/commands.md"
	var text strings.Builder
	text.WriteString("# Command reference\n\n<!-- Generated from the code by `go test ./cmd/ollamamax -update`. -->\n\n" +
		"The exit status is 0 on success, 1 on failure, and 2 on a usage error. Commands that connect to a running node also accept these flags:\n\n")
	var client cobra.Command
	new(clientFlags).add(&client)
	fmt.Fprintf(&text, "```text\n%s```\n", client.Flags().FlagUsages())
	var describe func(*cobra.Command)
	describe = func(parent *cobra.Command) {
		for _, cmd := range documentedBelow(parent) {
			if cmd.Hidden {
				continue
			}
			fmt.Fprintf(&text, "\n### %s %s\n\n%s.\n", parent.CommandPath(), cmd.Use, cmd.Short)
			if len(cmd.Aliases) > 0 {
				fmt.Fprintf(&text, "\nAliases: `%s`\n", strings.Join(cmd.Aliases, "`, `"))
			}
			_, _ = cmd.Flags().MarkHidden("api"), cmd.Flags().MarkHidden("token") // not every command has them
			if more := strings.Trim(strings.TrimPrefix(cmd.Long, cmd.Short+".")+"\n\n"+cmd.Flags().FlagUsages(), "\n"); more != "" {
				fmt.Fprintf(&text, "\n```text\n%s\n```\n", more)
			}
			describe(cmd)
		}
	}
	describe(root())
	if golden.FlagUpdate() {
		if err := os.WriteFile(file, []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(file); err != nil || string(have) != text.String() {
		t.Errorf("commands.md is out of date: run `go test ./cmd/ollamamax -update` (%v)", err)
	}
}
