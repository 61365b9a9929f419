package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/fault/health"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// calm is the time after which the failure detector has forgotten a late heartbeat.
const calm = 10 * time.Minute

// stallUntilAvoided cuts a node off until another one routes around it, and for a second more.
func stallUntilAvoided(c *clustertest.Cluster, stalled, viewer *clustertest.Node) {
	stalled.Isolate()
	c.AwaitWithin(1400*time.Millisecond, "routing to avoid the stalled node", func() bool {
		explanation := viewer.Ask("POST", "/api/v1/schedule/explain?path=/api/generate", `{"model":"m","prompt":"x"}`)
		return strings.Contains(explanation.Body, "missed recent heartbeats")
	})
	time.AfterFunc(time.Second, stalled.Rejoin)
}

func TestALateHeartbeatChangesRoutingButRaisesNoAlarm(t *testing.T) {
	testenv.Tier(t, "heavy")
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Start(3)
		leader, busy := c.Leader(), c.Followers()[0]
		time.Sleep(time.Minute)

		for _, line := range []string{"status", "faults", "doctor"} {
			wantStatus(t, leader.Generate("m", "x"), 200)
			before, _ := askNode(t, leader, line)
			stallUntilAvoided(c, busy, leader)
			status, output := askNode(t, leader, line)
			if status != before || strings.Contains(output, "not responding") {
				t.Errorf("%s: got status %d, want %d and no word about the late node:\n%s", line, status, before, output)
			}
			time.Sleep(calm)
		}

		stallUntilAvoided(c, busy, leader)
		if got := leader.Ask("GET", "/api/v1/health", ""); strings.Contains(got.Body, "degraded") {
			t.Errorf("got the health %v, want nothing degraded", got)
		}
		time.Sleep(news)

		busy.Isolate()
		c.AwaitWithin(health.SuspectAfter+250*time.Millisecond, "a longer silence to be reported", func() bool {
			return leader.Sees(busy.Name).Condition == cluster.Suspect
		})
		command(t, leader, "faults", 0, "not responding")
	})
}
