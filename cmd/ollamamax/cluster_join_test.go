package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func aloneWithModel(s *clustertest.Setup) {
	clustertest.Models("m")(s)
	s.Alone = true
}

func newJoinToken(n *clustertest.Node) string {
	return gjson.Get(n.Ask("POST", "/api/v1/tokens", "{}").Body, "token").Str
}

// joinAsAlice runs the join of `install`, and returns all that it says. An empty answer stands for no terminal.
func joinAsAlice(t *testing.T, n *clustertest.Node, token, answer string) (joined bool, said string) {
	return joinWithBackupIn(t, t.TempDir(), n, token, answer)
}

// userWith returns a user who reads and answers these questions.
func userWith(ask *questions) commandsUser {
	return commandsUser{out: ask.out, remarks: ask.out, ask: func() *questions { return ask }}
}

// joinerWith returns the join of an `install` that alice runs.
func joinerWith(ask *questions, backupFolder string) setup.Joiner {
	host := thisHost()
	host.Account = service.InstallingUser{Name: "alice"}
	user := userWith(ask)
	return setup.Joiner{Host: host, User: user, Commands: setupCommands{user: user}, BackupFolder: backupFolder}
}

func joinWithBackupIn(t *testing.T, folder string, n *clustertest.Node, token, answer string) (joined bool, said string) {
	var out strings.Builder
	ask := questions{in: strings.NewReader(answer), out: &out, attended: answer != ""}
	joined, err := joinerWith(&ask, folder).Join(t.Context(), n.API(), token)
	if err != nil {
		out.WriteString(err.Error())
	}
	return joined, out.String()
}

func TestWithoutATerminalAJoinDiscardsNoKeyButTheInstallers(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		first, pc := c.Add(), c.Add(aloneWithModel)
		token := newJoinToken(first)
		for _, tc := range []struct{ make, undo string }{
			{"key create bob", "user remove bob"},
			{"key create alice", "user remove alice"},
			{"key create ollama --role operator --models m", "user remove ollama"},
		} {
			command(t, pc, tc.make, 0)
			joined, said := joinAsAlice(t, pc, token, "")
			if joined {
				t.Fatalf("after %s: got a join and %q, want a refusal", tc.make, said)
			}
			tr.add("# a join after "+tc.make, said)
			command(t, pc, tc.undo, 0)
		}

		command(t, pc, "key create ollama --role operator", 0)
		command(t, pc, "key create alice --role admin", 0)
		joined, said := joinAsAlice(t, pc, token, "")
		if !joined {
			t.Fatalf("got %q, want a join", said)
		}
		tr.add("# a join with only the installer's keys", said)
		wantField(t, first, "status", "nodes.#", "2")
	})
}

func TestWithoutATerminalAJoinSavesSettingsAndPlacementsInABackup(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		// The system decides how it reports a missing folder, and how a user becomes an administrator.
		tr.mask(`FILE: .*`, "FILE: ERROR")
		tr.mask(`sudo | in an administrator's PowerShell`, "")

		first, pc, gone := c.Add(), c.Add(aloneWithModel), c.Add(aloneWithModel)
		token, unreachable := newJoinToken(first), newJoinToken(gone)
		gone.Stop()
		command(t, pc, "config set gateway.queue.max 32k", 0)
		command(t, pc, "place m --replicas 1 --pin", 0)
		command(t, pc, "drain b --force", 0)

		folder := t.TempDir()
		joined, said := joinWithBackupIn(t, filepath.Join(folder, "missing"), pc, token, "")
		if joined {
			t.Fatalf("without a place for the backup: got %v and %q, want no join", joined, said)
		}
		tr.add("# a join without a place for the backup", said)
		command(t, pc, "config get gateway.queue.max", 0, "32")

		// A script may have to repeat the join.
		joinWithBackupIn(t, folder, pc, unreachable, "")
		joined, said = joinWithBackupIn(t, folder, pc, token, "")
		files, _ := filepath.Glob(filepath.Join(folder, "*"))
		if !joined || len(files) != 1 {
			t.Fatalf("got %v, %q and the files %v, want a join and one backup", joined, said, files)
		}
		tr.add("# a join with a backup", said)
		wantParts(t, said, files[0])
		testenv.CheckPrivate(t, files[0])

		c.AwaitSettled()
		tr.run(pc, "restore "+files[0]+" --force", 0)
		command(t, first, "config get gateway.queue.max", 0, "32")
	})
}

func TestAJoinDiscardsKeysAndSettingsOnlyAfterAYesAndOnlyIfItSucceeds(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		first, pc, gone := c.Add(), c.Add(aloneWithModel), c.Add(aloneWithModel)
		token, revoked, unreachable := newJoinToken(first), newJoinToken(first), newJoinToken(gone)
		command(t, first, "token revoke "+revoked, 0)
		gone.Stop()
		command(t, pc, "key create bob", 0)
		command(t, pc, "config set gateway.queue.max 32k", 0)

		for name, tc := range map[string]struct{ token, answer string }{
			"a no":                   {token, "n\n"},
			"a revoked token":        {revoked, "y\n"},
			"an unreachable cluster": {unreachable, "y\n"},
		} {
			if joined, said := joinAsAlice(t, pc, tc.token, tc.answer); joined {
				t.Fatalf("%s: got a join and %q, want none", name, said)
			}
			command(t, pc, "key list", 0, "bob")
			command(t, pc, "config get gateway.queue.max", 0, "32")
		}

		joined, said := joinAsAlice(t, pc, token, "y\n")
		if !joined {
			t.Fatalf("got %q, want a join", said)
		}
		newTranscript(t).add("# a join with the answer y", said)
	})
}
