package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestRmEverywhereDeletesOnlyWhatWasConfirmed(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Only("b", clustertest.Models("m", "other")), clustertest.Only("c", clustertest.Models()))
		a, entry := nodes[0], nodes[2]
		command(t, entry, "rm m --everywhere", 1, "an original", "nothing was deleted")
		digest := regexp.MustCompile(`"digest":"[^"]+"`).FindString(entry.Ask("GET", "/api/v1/models/m", "").Body)
		for _, onB := range []string{``, `,{"node":"b","digest":"old","added_by_user":true}`, `,{"node":"b",` + digest + `}`} {
			r := entry.Ask("POST", "/api/v1/models/m/delete", `{"replicas":[{"node":"a","added_by_user":true,`+digest+`}`+onB+`]}`)
			if r.Status != 409 || !strings.Contains(r.Body, "on b is new") || heldBy(entry, "m") != "a b" {
				t.Fatalf("with %q: %v, held by %q", onB, r, heldBy(entry, "m"))
			}
		}
		command(t, a, "rm m --everywhere --yes", 0, "removed m:latest from a, b")
		if heldBy(a, "m") != "" || heldBy(a, "other") != "b" {
			t.Errorf("m is on %q, other on %q", heldBy(a, "m"), heldBy(a, "other"))
		}
		command(t, a, "rm m --everywhere --yes", 1, "no node has")
	})
}

func TestAnAdminRotatesTheirOwnKey(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		n := c.Start(2)[1]
		keyIn := regexp.MustCompile(`omx_\w+`).FindString
		first := keyIn(command(t, n, "key create ann --role admin --limit 5/d", 0))
		second := keyIn(tr.run(n, "key rotate ann --token "+first, 0))
		command(t, n, "key list --token "+first, 1)
		third := keyIn(tr.run(n, "key rotate ann --grace 1h --token "+second, 0))
		command(t, n, "key list --token "+second, 0)
		tr.run(n, "key create ann --token "+third, 0)
	})
}

func TestARestoreKeepsASettingThatIsSpelledDifferentlyNow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1)[0]
		command(t, n, "config set schedule.aliases.a m", 0)
		backup := n.Ask("POST", "/api/v1/backup", "")
		command(t, n, "config unset schedule.aliases.a", 0)
		command(t, n, "config set schedule.aliases.a:latest other", 0)
		restored := n.Ask("POST", "/api/v1/restore", backup.Body)
		wantStatus(t, restored, 200)
		newTranscript(t).add("# the settings in the response to the restore", gjson.Get(restored.Body, "settings").Raw)
		command(t, n, "config get schedule.aliases", 0, "other")
	})
}

func TestAStoredContextSettingIsIgnoredWithAdviceUntilItIsUnset(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const advice = "start Ollama with OLLAMA_CONTEXT_LENGTH"
		n := c.Start(1)[0]
		command(t, n, "config set context.max 32k", 1, advice)

		// This backup of 0.11.0 has a value for context.max.
		command(t, n, "restore ../../e2e/testdata/releases/a94464d/backup.json --force", 0, "context.max")
		wantField(t, c.Start(1)[0], "config get", `values.#(name=="context.max").value`, "32768")

		if _, output := askNode(t, n, "config", "check"); !strings.Contains(output, advice) {
			t.Errorf("config check: got %q, want %q", output, advice)
		}
		command(t, n, "config get", 0, advice, "unset context.max")
		command(t, n, "config get context.max", 1, advice)
		command(t, n, "config set context.max 64k", 1, advice)

		command(t, n, "config unset context.max", 0)
		wantField(t, n, "config get", `conflicts.#(name=="context.max")`, "")
	})
}
