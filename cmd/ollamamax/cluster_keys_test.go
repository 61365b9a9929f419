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
				wantStatus(t, promptWithKey(n, key, "m"), 429, "daily quota of 3/d")
				command(t, n, "key list", 0, "3/d (3 used)")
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

		command(t, a, "config set access.limits.person [2/d]", 0)
		command(t, a, "key change kid --no-limits", 0, "2/d per user (3 used)")
		wantStatus(t, promptWithKey(a, key, "m"), 429, "kid has reached the daily quota of 2/d")
		command(t, a, "audit", 0, "change the API key of kid: no limit of requests/d")
	})
}

func TestAGuestsKeyExpiresAndStaysInsideTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, clustertest.Models("m", "big:cloud"))[0]
		guest := acceptInvitation(t, a, "invite guest --expires 2m")
		friend := acceptInvitation(t, a, "invite friend --allow-cloud")

		wantStatus(t, promptWithKey(a, friend, "big:cloud"), 200)
		wantStatus(t, promptWithKey(a, guest, "big:cloud"), 403, "ask an admin")
		for _, route := range []string{"web_search", "web_fetch"} {
			wantStatus(t, a.Ask("POST", "/api/experimental/"+route, `{"query":"x"}`, "Authorization", "Bearer "+guest), 403)
		}
		command(t, a, "user change guest --allow-cloud", 0)
		wantStatus(t, promptWithKey(a, guest, "big:cloud"), 200)

		command(t, a, "key change friend --expires 1m", 0)
		time.Sleep(time.Minute)
		wantStatus(t, promptWithKey(a, friend, "m"), 401, "expired")
		wantStatus(t, promptWithKey(a, guest, "m"), 200)
		time.Sleep(time.Minute)
		wantStatus(t, promptWithKey(a, guest, "m"), 401, "expired")
		command(t, a, "key change guest --expires never", 0, "never")
		wantStatus(t, promptWithKey(a, guest, "m"), 200)

		command(t, a, "invite eve --allow-cloud --no-fallback", 2, "either")
		command(t, a, "invite eve --address example.org --expires soon", 1, "not a duration")
		command(t, a, "key change guest --remove-limit daily", 2, "requests/d")
	})
}
