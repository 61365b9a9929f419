package node_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

const clusterConfig = "/api/v1/cluster/config"

func setShared(n *clustertest.Node, node, name, value string) clustertest.Response {
	return n.Ask("PATCH", clusterConfig, fmt.Sprintf(`{"node":%q,"name":%q,"value":%q}`, node, name, value))
}

func wantText(t *testing.T, r clustertest.Response, status int, text string) {
	t.Helper()
	if r.Status != status || !strings.Contains(r.Body, text) {
		t.Errorf("got %d %s, want %d with %s", r.Status, r.Body, status, text)
	}
}

func TestClusterSettingsReachEveryNodeAndOutliveTheQuorum(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		late := nodes[2]
		late.Stop()
		var admins sync.WaitGroup
		for i := range 8 {
			admins.Go(func() {
				wantText(t, setShared(nodes[i%2], "", fmt.Sprint("schedule.aliases.v4.", i), "m"), 200, `"missing":["c"]`)
			})
		}
		admins.Wait()
		wantText(t, setShared(nodes[0], "c", "node.labels.zone", "attic"), 200, "attic")
		late.Start()
		c.Await("c has its label", func() bool { return nodes[0].Sees("c").Labels["zone"] == "attic" })
		if labels := nodes[0].Sees("a").Labels; len(labels) > 0 {
			t.Errorf("a has the labels %v", labels)
		}
		for i := range 8 {
			wantText(t, nodes[i%3].Generate(fmt.Sprint("v4.", i), "hi"), 200, "")
		}
		wantText(t, late.Ask("PATCH", clusterConfig, `{"name":"schedule.aliases.v4.0:latest","unset":true}`), 200, "")
		wantText(t, nodes[0].Generate("v4.0", "hi"), 404, "")
		wantText(t, late.Ask("PATCH", clusterConfig, `{"name":"schedule.aliases.v4.0","unset":true}`), 404, "has no value")

		for _, n := range nodes {
			n.Kill()
		}
		late.Start()
		wantText(t, late.Generate("v4.1", "hi"), 200, "")
		wantText(t, setShared(late, "", "gateway.queue.max", "8k"), 503, "")
		wantText(t, late.Ask("GET", "/api/v1/config", ""), 200, `"schedule.aliases":"cluster"`)
	})
}

func TestClusterSettingsNameTheFilesThatDiffer(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(2, clustertest.Only("b", func(s *clustertest.Setup) {
			s.Config.Models.Replicas, s.Config.Sources["models.replicas"] = 1, "b.yaml:2:3"
		}))[0]
		wantText(t, a.Ask("GET", clusterConfig, ""), 200, "models.replicas differs between nodes: 1 on b; 2 on a")
		wantText(t, setShared(a, "", "models.replicas", "3"), 200, "b does not use the cluster's models.replicas: it is overridden by b.yaml")
		wantText(t, setShared(a, "", "models.replicas", "1"), 200, `"conflicts":[]`)
	})
}

func TestClusterSettingsAreAuditedAndRestoredWithoutTheWebhook(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		const hook = "https://chat.example/s3cret"
		wantText(t, setShared(a, "", "fault.webhook", hook), 200, "(hidden)")
		wantText(t, setShared(a, "", "fault.webhok", hook), 400, "unknown setting")
		wantText(t, setShared(a, "", "gateway.queue.max", "8k"), 200, "")
		wantText(t, setShared(a, "a", "node.labels.zone", "attic"), 200, "")
		backup, audit := a.Ask("POST", "/api/v1/backup", ""), a.Ask("GET", "/api/v1/audit", "")
		wantText(t, backup, 200, "gateway.queue.max")
		wantText(t, audit, 200, "set gateway.queue.max to 8k")
		for _, text := range []string{backup.Body, audit.Body, a.Log(), a.Ask("GET", "/api/v1/config", "").Body} {
			if strings.Contains(text, "s3cret") {
				t.Errorf("the webhook is in %s", text)
			}
		}
		other := c.New(func(s *clustertest.Setup) { s.Alone = true })
		other.Start()
		wantText(t, other.Ask("POST", "/api/v1/restore", backup.Body), 200, `"node.labels.zone on a","action":"skip"`)
		wantText(t, other.Ask("GET", "/api/v1/config", ""), 200, `"max":8000`)

		wantText(t, setShared(a, "", "gateway.queue.max", "16k"), 200, "")
		wantText(t, a.Ask("PATCH", clusterConfig, `{"name":"node.labels.zone","node":"a","unset":true}`), 200, "")
		wantText(t, a.Ask("POST", "/api/v1/restore", backup.Body), 200, "has another value now")
		wantText(t, a.Ask("GET", clusterConfig, ""), 200, `"value":"16k"`)
		wantText(t, a.Ask("GET", clusterConfig, ""), 200, `"node":"a","value":"attic"`)
	})
}

func TestASettingThatIsMisreadIsRefused(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		const hours = "schedule.availability.not_during"
		wantText(t, setShared(a, "", "gateway.resume.max_bytes", "32"), 400, "32MB")
		wantText(t, setShared(a, "A", hours, "Mon-Wed-Fri 18:00-23:00"), 400, "not a day")
		wantText(t, setShared(a, "A", hours, "Mon,Wed,Fri 18:00-24:00, Sat 10:00 - 12:00"), 200, `"conflicts":[]`)
		wantText(t, a.Ask("GET", "/api/v1/config", ""), 200, `["Mon,Wed,Fri 18:00-24:00"`)
	})
}

func TestASettingTakesEffectOrIsQuestioned(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		wantText(t, setShared(a, "", "schedule.aliases.quoted", "'m'"), 200, `"conflicts":[]`)
		wantText(t, a.Generate("quoted", "hi"), 200, "")
		wantText(t, setShared(a, "", "schedule.aliases.typo", "mm,m"), 200, "schedule.aliases.typo names the model mm")
		wantText(t, setShared(a, "", "schedule.aliases.m", "m"), 200, "schedule.aliases.m has no effect")
		wantText(t, setShared(a, "", "models.repair_after", "10"), 200, "has no unit, so it means 10 seconds")
		const hours = "schedule.availability.not_during"
		wantText(t, setShared(a, "a", hours, "Tue-Fri 09:00-12:00, 13:00-17:00"), 200, "has 13:00-17:00 without days")
		wantText(t, setShared(a, "", "schedule.policy", "round-robin"), 200, "schedule.policy has no effect")
		wantText(t, setShared(a, "", "schedule.weights.A", "0"), 200, "schedule.policy is not weighted")
		wantText(t, setShared(a, "", "schedule.policy", "weighted"), 200, "")
		wantText(t, setShared(a, "", "schedule.weights.z", "2"), 200, "no node is named z")
		if r := a.Generate("m", "hi"); r.Status == 200 {
			t.Error("a serves although A has the weight 0")
		}
	})
}

func TestAKeyInTheModelFieldIsKeptNowhere(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		key := cluster.NewSecret()
		a.Generate(key, "hi")
		wantText(t, a.Ask("POST", "/api/pull", fmt.Sprintf(`{"model":%q}`, key)), 400, "not the name of a model")
		wantText(t, setShared(a, "", "schedule.aliases."+key, "m"), 400, "not the name of a model")
		kept := map[string]string{"the log": a.Log()}
		for _, path := range []string{"config", "history", "requests?recent", "usage", "audit", "audit?refused", "transfers"} {
			kept[path] = a.Ask("GET", "/api/v1/"+path, "").Body
		}
		for where, text := range kept {
			if strings.Contains(text, key) {
				t.Errorf("the key is in %s: %s", where, text)
			}
		}
	})
}

func TestAuditWithRefusedFalseListsTheChanges(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		setShared(a, "", "gateway.queue.max", "8k")
		wantText(t, a.Ask("GET", "/api/v1/audit?refused=false", ""), 200, "set gateway.queue.max")
	})
}

// The newcomer learns that member's version from its peers, or else the leader decides.
func TestANewcomerCanChangeASettingWhileAMemberThatItHasNeverMetIsOff(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Start(4)[3].Stop()
		newcomer := c.Start(1)[0]
		wantText(t, setShared(newcomer, "", "gateway.queue.max", "8k"), 200, "")
	})
}
