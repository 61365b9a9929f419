package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// manualCluster has the nodes a and b, which both have the model m. b got it by replication, before its owner set models.manual.
type manualCluster struct {
	*clustertest.Cluster
	t     *testing.T
	a, b  *clustertest.Node
	first string // the digest of m
}

func simulateManual(t *testing.T, test func(t *testing.T, c manualCluster)) {
	simulate(t, func(t *testing.T, simulated *clustertest.Cluster) {
		c := manualCluster{Cluster: simulated, t: t}
		c.first = c.publish("m", 1)
		c.publish("other", 2)
		nodes := c.Start(2, c.withStore)
		c.a, c.b = nodes[0], nodes[1]
		command(t, c.a, "pull m", 0)

		c.b.Config.Models.Manual = true
		c.b.Restart()
		c.AwaitSettled()
		test(t, c)
	})
}

func (c manualCluster) withStore(s *clustertest.Setup) {
	s.Config.Models.Mirror = c.Registry().URL
	s.Config.Models.Bandwidth = 64 << 10
	s.Config.Models.RepairAfter = 10 * time.Second
	s.Engine.Folder = c.t.TempDir()
}

func (c manualCluster) publish(name string, seed uint64) (digest string) {
	digest, err := enginetest.WriteModel(c.Registry().Dir, name, 512<<10, seed)
	if err != nil {
		c.t.Fatal(err)
	}
	return digest
}

func (c manualCluster) wantHolders(model, want string) {
	c.t.Helper()
	time.Sleep(40 * time.Second)
	if got := heldBy(c.a, model); got != want {
		c.t.Errorf("got %s on %q, want it on %q", model, got, want)
	}
}

func (c manualCluster) wantVersion(n *clustertest.Node, want string) {
	c.t.Helper()
	time.Sleep(40 * time.Second)
	if got, _ := n.View().SelfNode().Model("m:latest"); got.Digest != want {
		c.t.Errorf("got the version %.8q on %s, want %.8q", got.Digest, n.Name, want)
	}
}

// wantCalm checks that the leader has given no order that b had to refuse, and sees no fault.
func (c manualCluster) wantCalm() {
	c.t.Helper()
	time.Sleep(2 * time.Minute)
	command(c.t, c.a, "faults", 0, "No active faults")
	if got := command(c.t, c.a, "plans", 0); strings.Contains(got, "models.manual") {
		c.t.Errorf("got the plans %s, want no refused step", got)
	}
}

func TestReplicasGoPastAManualNode(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		command(t, c.a, "pull other --replicas all", 0, "b gets no replica: has models.manual")
		for _, flags := range []string{"--also b", "--nodes b", "--replicas 2", "--split --force --nodes b"} {
			command(t, c.a, "place other "+flags, 1, "b: has models.manual")
		}
		c.wantHolders("other", "a")
		c.wantCalm()

		c.Add(c.withStore)
		c.AwaitSettled()
		command(t, c.a, "place other --nodes c", 0)
		c.wantHolders("other", "c")
		command(t, c.b, "remove c --copy", 0)
		c.wantHolders("other", "a")
	})
}

func TestARefusedPlacementIsAuditedAsAConflict(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		command(t, c.a, "pull other", 0)
		for _, flags := range []string{"--also b", "--nodes b", "--replicas 2"} {
			command(t, c.a, "place other "+flags, 1, "b: has models.manual")
			if got := strings.TrimSpace(command(t, c.a, "audit", 0)); !strings.HasSuffix(got, " 409") {
				t.Errorf("place %s: got the audit log\n%s\nwant status 409 in its last line", flags, got)
			}
		}
	})
}

func TestAManualNodeKeepsAndServesAModelThatIsDeletedElsewhere(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		command(t, c.a, "config set models.manual false --node b", 1, "only the owner of b")
		command(t, c.a, "place m --remove b", 1, "b has models.manual")
		command(t, c.a, "place m --nodes a", 0, "on b stays", "models.manual")
		c.wantHolders("m", "a b")

		command(t, c.a, "rm m", 1, "belongs to b")
		c.wantHolders("m", "a b")
		command(t, c.a, "rm m --everywhere --yes", 1, "still on b", "models.manual")
		wantStatus(t, c.a.Ask("DELETE", "/api/delete", `{"model":"m"}`), 409, "stays on b")
		c.wantCalm()
		wantServed(t, c.a, "m", c.b)

		command(t, c.b, "rm m", 0)
		c.wantHolders("m", "")
	})
}

func TestAManualNodeIsUpdatedOnlyByItsOwnCommands(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		second := c.publish("m", 3)
		command(t, c.a, "update --yes", 0, "on b: the node has models.manual")
		command(t, c.a, "pull m", 0, "stays on b, which has models.manual")
		c.wantVersion(c.a, second)
		c.wantVersion(c.b, c.first)
		c.wantCalm()

		command(t, c.b, "update", 0, "updated")
		c.wantVersion(c.b, second)
		for i, line := range []string{"update", "pull m"} {
			latest := c.publish("m", uint64(4+i))
			command(t, c.b, line, 0)
			c.wantVersion(c.a, latest)
			c.wantVersion(c.b, latest)
		}
	})
}

func TestTheOwnerOfAManualNodeAddsAndRemovesModels(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		command(t, c.b, "pull other", 0)
		c.wantHolders("other", "a")

		// The first command supplies the missing second replica. After its removal, the same command raises the desired number.
		for _, line := range []string{"place other --also b", "place other --also b", "pull other --nodes a,b", "place other --nodes a,b"} {
			command(t, c.b, line, 0)
			c.wantHolders("other", "a b")
			command(t, c.b, "place other --remove b", 0)
			c.wantHolders("other", "a")
		}

		wantStatus(t, c.b.Ask("POST", "/api/create", `{"model":"mine","from":"other","system":"A"}`), 200, "success")
		c.wantHolders("mine", "a b")
		wantStatus(t, c.b.Ask("POST", "/api/pull", `{"model":"other"}`), 200, "success")
		c.wantHolders("other", "a b")
		command(t, c.b, "rm other --everywhere --yes", 0)
		c.wantHolders("other", "")
	})
}

func TestACommandIsNotForwardedToAManualNode(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		wantStatus(t, c.a.Ask("DELETE", "/api/delete", `{"model":"m"}`), 200)
		c.a.StopEngine()
		time.Sleep(time.Minute)

		for _, request := range [][2]string{
			{"/api/pull", `{"model":"other"}`},
			{"/api/pull", `{"model":"large:cloud"}`},
			{"/api/copy", `{"source":"m","destination":"new"}`},
			{"/api/create", `{"model":"new","from":"m","system":"A"}`},
			{"/api/create", `{"model":"new","from":"other"}`},
			{"/api/blobs/sha256:" + c.first, "weights"},
		} {
			if got := c.a.Ask("POST", request[0], request[1]); !strings.Contains(got.Body, "has models.manual") {
				t.Errorf("%v: got %v, want an error that names the setting", request, got)
			}
		}
		if got := c.b.View().SelfNode().Models; len(got) != 1 {
			t.Errorf("got %d models on b, want only m", len(got))
		}
	})
}

func TestTheConfirmationSaysThatAManualNodeKeepsItsReplica(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		for entry, want := range map[*clustertest.Node]int{c.a: 1, c.b: 0} {
			if got := command(t, entry, "rm m --everywhere", 1); strings.Count(got, "stays") != want {
				t.Errorf("on %s: got %q, want %d replicas that stay", entry.Name, got, want)
			}
		}
	})
}

func TestARefusedDeletionGivesItsAdviceOnce(t *testing.T) {
	simulateManual(t, func(t *testing.T, c manualCluster) {
		wantStatus(t, c.a.Ask("DELETE", "/api/delete", `{"model":"m"}`), 200)
		if got := command(t, c.a, "rm m", 1, "belongs to b"); strings.Count(got, "run `") != 1 {
			t.Errorf("got %q, want one command to run", got)
		}
	})
}
