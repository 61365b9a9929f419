package main

import (
	"context"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// pipeThrough is askNode with a standard input, and with standard output apart from standard error.
func pipeThrough(t *testing.T, n *clustertest.Node, stdin string, args ...string) (status int, stdout, stderr string) {
	var out, messages strings.Builder
	program := root()
	program.SetArgs(append(args, "--api", n.URL(), "--token", n.Secret()))
	program.SetIn(strings.NewReader(stdin))
	program.SetOut(&out)
	program.SetErr(&messages)
	status = execute(context.WithValue(t.Context(), networkKey{}, n.Host), program)
	return status, out.String(), messages.String()
}

func TestBackupAndRestoreUseStandardOutputAndInput(t *testing.T) {
	t.Chdir(t.TempDir())
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add()
		command(t, n, "key create ann", 0)
		status, saved, messages := pipeThrough(t, n, "", "backup", "-")
		if files, _ := os.ReadDir("."); status != 0 || len(files) > 0 {
			t.Fatalf("status %d, files %v, standard error %q", status, files, messages)
		}
		parseBackup(t, saved)
		var cases outputCases
		cases.add("backup -", markStderr("", messages))

		n = c.Add(func(s *clustertest.Setup) { s.Alone = true }) // a new cluster
		plainAdvice := strings.NewReplacer(programName(false), "ollamamax", " --api "+cluster.Quote(runtime.GOOS, n.URL()), "")
		for _, row := range []struct {
			name, stdin, line string
			status            int
			hasUser           bool
		}{
			{"an empty backup", "", "restore -", 1, false},
			{"half a backup", saved[:len(saved)/2], "restore -", 1, false},
			{"a backup", saved, "restore - --dry-run", 0, false},
			{"a backup", saved, "restore -", 0, true},
			{"the same from PowerShell", "\ufeff" + saved, "restore -", 0, true},
			{"nothing", "", "backup ./-", 0, true},
			{"nothing", "", "restore ./-", 0, true},
		} {
			status, out, messages := pipeThrough(t, n, row.stdin, strings.Fields(row.line)...)
			hasUser := gjson.Get(command(t, n, "user list --json", 0), `users.#(name=="ann")`).Exists()
			if status != row.status || hasUser != row.hasUser {
				t.Errorf("%s < %s: got status %d and the user %v, want %d and %v",
					row.line, row.name, status, hasUser, row.status, row.hasUser)
			}
			cases.add(row.line+" < "+row.name, maskClock(plainAdvice.Replace(markStderr(out, messages))))
		}
		cases.want(t, "backup/standard-streams")
	})
}

func TestANodeThatRefusesToJoinAtItsStartNamesTheWayOut(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		alone := func(s *clustertest.Setup) { s.Alone = true }
		first, other, n := c.Add(), c.Add(alone), c.Add(alone)
		tokenOf := func(n *clustertest.Node) string {
			return gjson.Get(n.Ask("POST", "/api/v1/tokens", "{}").Body, "token").Str
		}
		refuses := func(token, advice string) {
			t.Helper()
			n.Stop()
			n.Config.Cluster.Join = token
			err := n.TryStart()
			if err == nil || !strings.Contains(err.Error(), advice) || !strings.Contains(err.Error(), "JOIN") {
				t.Fatalf("want %s, and how to start with Compose: %v", advice, err)
			}
			n.Config.Cluster.Join = ""
			n.Start()
		}
		command(t, n, "key create owner --role admin", 0)
		refuses(tokenOf(first), "`ollamamax user remove NAME`")
		command(t, n, "user remove owner", 0)
		n.Stop()
		n.Config.Cluster.Join = tokenOf(first)
		n.Start()
		if got := gjson.Get(command(t, first, "status --json", 0), "nodes.#").Int(); got != 2 {
			t.Fatalf("got %d nodes, want 2", got)
		}
		refuses(tokenOf(other), "`ollamamax leave`")
	})
}
