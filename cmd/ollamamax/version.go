package main

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"

	"github.com/spf13/cobra"
)

// pseudoVersion matches the end of the version that Go gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{7})[0-9a-f]{5}`)

// versionOf returns the version of a program that `go install` or `go build` made, in the form of `git describe`. So a
// commit has the same version as in its packages.
func versionOf(module string) string {
	if module == "" || module == "(devel)" {
		return unknownVersion
	}
	module, dirty := strings.CutSuffix(module, "+dirty")
	if commit := pseudoVersion.FindStringSubmatch(module); commit != nil {
		module = commit[1]
	}
	if dirty {
		module += "-dirty"
	}
	return module
}

func versionText() string {
	return fmt.Sprintf("ollamamax %s %s/%s\n", version, runtime.GOOS, runtime.GOARCH)
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprint(cmd.OutOrStdout(), versionText())
			return err
		},
	}
}
