package main

import (
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// printedSecret returns the key, or the invitation's secret, that a command prints.
func printedSecret(t *testing.T, n *clustertest.Node, line string) string {
	t.Helper()
	_, rest, _ := strings.Cut(command(t, n, line, 0, cluster.KeyPrefix), cluster.KeyPrefix)
	return cluster.KeyPrefix + strings.Fields(rest)[0]
}

// acceptInvitation runs an invite command, and returns the key for which it has exchanged the invitation.
func acceptInvitation(t *testing.T, n *clustertest.Node, line string) string {
	t.Helper()
	key, invitation := cluster.NewSecret(), printedSecret(t, n, line+" --address example.org")
	wantStatus(t, n.Ask("POST", "/api/v1/invitations/accept", `{"invitation":"`+invitation+`","key":"`+key+`"}`), 201)
	return key
}

func promptWithKey(n *clustertest.Node, key, model string) clustertest.Response {
	return n.Ask("POST", "/api/generate", `{"model":"`+model+`","prompt":"x","stream":false}`, "Authorization", "Bearer "+key)
}

func TestAQuotaCountsTheWholeDayWhateverHappensToTheKey(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3, clustertest.Models("m"))
		a, b := nodes[0], nodes[1]
		key := acceptInvitation(t, a, "invite kid")
		for _, n := range nodes {
			wantStatus(t, promptWithKey(n, key, "m"), 200)
		}
		wantUsedUp := func(after string) {
			t.Helper()
			t.Log("after", after)
			time.Sleep(time.Second)
			for _, n := range nodes {
				wantStatus(t, promptWithKey(n, key, "m"), 429, "3/d")
				wantField(t, n, "key list", "quotas.0.used", "3")
				me := n.Ask("GET", "/api/v1/me", "", "Authorization", "Bearer "+key).Body
				for _, body := range []string{me, command(t, n, "usage --json", 0)} {
					if got := gjson.Get(body, "quotas.0.used").Int(); got != 3 {
						t.Errorf("%s: got %d used in %s, want 3", n.Name, got, body)
					}
				}
			}
		}

		command(t, a, "key change kid --limit 3/d", 0)
		wantUsedUp("the first quota")
		command(t, b, "key change kid --limit 120/m", 0, "120/m")
		wantUsedUp("another limit")
		if table := command(t, b, "key change kid --remove-limit requests/d", 0, "120/m"); strings.Contains(table, "/d") {
			t.Errorf("got %q, want no quota", table)
		}
		command(t, a, "user change kid --limit 3/d", 0)
		wantUsedUp("removing and setting it")
		for range 2 {
			key = printedSecret(t, a, "key rotate kid")
			wantUsedUp("a rotation")
		}
		b.Restart()
		c.AwaitSettled()
		wantUsedUp("a restart")
		tr.run(b, "key list", 0)
		tr.response("a prompt above the key's quota", promptWithKey(b, key, "m"), 429)

		command(t, a, "config set access.limits.person [2/d]", 0)
		tr.run(a, "key change kid --no-limits", 0)
		tr.response("a prompt above the user's quota", promptWithKey(a, key, "m"), 429)
		tr.grep(a, "audit", 0, "requests/d")
	})
}

func TestAGuestsKeyExpiresAndStaysInsideTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, clustertest.Models("m", "big:cloud"))[0]
		guest := acceptInvitation(t, a, "invite guest --expires 2m")
		friend := acceptInvitation(t, a, "invite friend --allow-cloud")

		wantStatus(t, promptWithKey(a, friend, "big:cloud"), 200)
		tr.response("a guest's prompt for a cloud model", promptWithKey(a, guest, "big:cloud"), 403)
		for _, route := range []string{"web_search", "web_fetch"} {
			wantStatus(t, a.Ask("POST", "/api/experimental/"+route, `{"query":"x"}`, "Authorization", "Bearer "+guest), 403)
		}
		command(t, a, "user change guest --allow-cloud", 0)
		wantStatus(t, promptWithKey(a, guest, "big:cloud"), 200)

		command(t, a, "key change friend --expires 1m", 0)
		time.Sleep(time.Minute)
		tr.response("a prompt after the friend's key has expired", promptWithKey(a, friend, "m"), 401)
		wantStatus(t, promptWithKey(a, guest, "m"), 200)
		time.Sleep(time.Minute)
		tr.response("a prompt after the guest's key has expired", promptWithKey(a, guest, "m"), 401)
		command(t, a, "key change guest --expires never", 0, "never")
		wantStatus(t, promptWithKey(a, guest, "m"), 200)

		tr.run(a, "invite eve --allow-cloud --no-fallback", 2)
		tr.run(a, "invite eve --address example.org --expires soon", 1)
		tr.run(a, "key change guest --remove-limit daily", 2)
	})
}
