package main

import (
	"runtime/debug"
	"testing"
)

func TestEveryBuildReportsItsReleaseAndCommit(t *testing.T) {
	revision := debug.BuildSetting{Key: "vcs.revision", Value: "90d8b2e01234567890"}
	modified := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	for name, c := range map[string]struct {
		commit, module string
		settings       []debug.BuildSetting
		want           string
	}{
		"make build":                {"1a2b3c4", "(devel)", nil, "+1a2b3c4"},
		"go install":                {"", "v0.0.0-20261226095400-90d8b2e01234", nil, "+90d8b2e"},
		"go install, after a tag":   {"", "v0.3.1-0.20261226095400-90d8b2e01234", nil, "+90d8b2e"},
		"go build at a tag":         {"", "v0.3.0", []debug.BuildSetting{revision}, "+90d8b2e"},
		"go build of changed files": {"", "v0.3.0+dirty", []debug.BuildSetting{revision, modified}, "+90d8b2e.dirty"},
		"without git":               {"", "(devel)", nil, ""},
	} {
		build := &debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings}
		if got := versionOf(c.commit, build); got != release+c.want {
			t.Errorf("%s: %s, want %s", name, got, release+c.want)
		}
	}
}
