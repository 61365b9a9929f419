package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// unseat stalls the leader until it has stepped down, and returns it. For the given time, the nodes then get each other's messages only
// every two seconds. That keeps them alive in each other's eyes, but is too slow for an election.
func unseat(c *clustertest.Cluster, election time.Duration) *clustertest.Node {
	const stall = 2 * time.Second
	old, nodes := c.Leader(), c.Running()
	separate := func() {
		c.Partition(nodes[0])
		c.Partition(nodes[1])
	}

	separate()
	go func() {
		for range election / stall {
			time.Sleep(stall)
			c.Heal()
			time.Sleep(clustertest.LAN.Latency * 3 / 2)
			separate()
		}
		c.Heal()
	}()

	c.Await("the leader to step down", func() bool { return old.View().Leader == "" })
	return old
}

func TestEveryCommandWaitsOutAnElection(t *testing.T) {
	commands := map[string]struct{ method, path, body, want string }{
		"pull":        {"POST", "/api/v1/models/big/download", `{}`, ""},
		"ollama pull": {"POST", "/api/pull", `{"model":"big","insecure":true}`, `"success"`},
		"ollama rm":   {"DELETE", "/api/delete", `{"model":"m"}`, ""},
		"place":       {"PUT", "/api/v1/models/m/placement", `{"replicas":3}`, ""},
		"key":         {"POST", "/api/v1/keys", `{"user":"k"}`, ""},
		"token":       {"POST", "/api/v1/tokens", `{}`, ""},
	}
	for name, command := range commands {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				startWithRegistry(t, c, 3)
				typeNow(t, c.Leader(), "/api/pull", `{"model":"m","insecure":true}`)
				time.Sleep(news)

				entry := unseat(c, 8*time.Second)
				version := entry.State().Version
				r := entry.Ask(command.method, command.path, command.body)
				if r.Status/100 != 2 || !strings.Contains(r.Body, command.want) {
					t.Errorf("got %v after %v, want a success", r, r.Took)
				}
				if entry.State().Version == version {
					t.Errorf("the command has returned after %v, want it to wait until it is committed", r.Took)
				}
			})
		})
	}
}

func TestAnElectionRaisesNoAlarmUnlessItLasts(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Start(3)
		old := unseat(c, 20*time.Second)
		health := decode[api.Health](t, old.Ask("GET", "/api/v1/health", ""))
		if s := old.Status(); !s.Quorum || health.Status != api.Healthy {
			t.Errorf("got quorum %v and %+v, want a healthy cluster with a quorum", s.Quorum, health)
		}

		c.AwaitWithin(11*time.Second, "the lack of a leader to be reported", func() bool { return !old.View().Quorum })
		c.Leader()
	})
}

func TestWithoutAQuorumNoCommandWaitsForAnElection(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		startWithRegistry(t, c, 3)
		last := c.Leader()
		for _, n := range c.Followers() {
			n.PowerOff()
		}

		r := last.Ask("POST", "/api/v1/tokens", `{}`)
		if r.Status != 503 || r.Took > 5*time.Second+atOnce {
			t.Errorf("token: got %v after %v, want a refusal within 5 s", r, r.Took)
		}

		// A pull waits once for the nodes that are silent, but not dead yet.
		r = last.Ask("POST", "/api/pull", `{"model":"m","insecure":true}`)
		if !strings.Contains(r.Body, `"success"`) || r.Took > 3100*time.Millisecond {
			t.Errorf("ollama pull: got %v after %v, want a success within 3.1 s", r, r.Took)
		}
	})
}
