package main

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"

	"github.com/spf13/cobra"
)

// release is the version that the main branch is going to be released as. CHANGELOG.md lists the earlier ones.
const release = "0.12.0-dev"

// commit is set by the Makefile: seven digits of the hash, with ".dirty" behind them if files have changed since.
var commit string

// version is the release with the commit, such as 0.12.0-dev+90d8b2e. Git tags play no part, because a clone may lack them.
var version = release

// pseudoVersion matches the end of the version that Go gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{7})[0-9a-f]{5}`)

// versionOf returns the version of a build. Without the Makefile's commit, it takes the one that `go build` or `go install` recorded.
// build may be nil.
func versionOf(commit string, build *debug.BuildInfo) string {
	if commit == "" && build != nil {
		commit = commitOf(build)
	}
	if commit == "" {
		return release
	}
	return release + "+" + commit
}

// commitOf returns the short hash of the commit that Go has recorded in a build, or "".
func commitOf(build *debug.BuildInfo) (commit string) {
	if found := pseudoVersion.FindStringSubmatch(build.Main.Version); found != nil {
		commit = found[1]
	}
	for _, setting := range build.Settings {
		if setting.Key == "vcs.revision" {
			commit = fmt.Sprintf("%.7s", setting.Value)
		}
	}

	if commit != "" && slices.Contains(build.Settings, debug.BuildSetting{Key: "vcs.modified", Value: "true"}) {
		commit += ".dirty"
	}
	return commit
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
