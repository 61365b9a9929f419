package main

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// wantName fails the test unless every running node knows a node by this name.
func wantName(t *testing.T, c *clustertest.Cluster, id cluster.NodeID, name string) {
	t.Helper()
	for _, n := range c.Running() {
		if got := n.View().NameOrID(id); got != name {
			t.Fatalf("%s knows the node as %s, want %s", n.Name, got, name)
		}
	}
}

// restartAndSettle restarts a node, and gives it the time to announce a name.
func restartAndSettle(c *clustertest.Cluster, n *clustertest.Node) {
	n.Restart()
	c.AwaitSettled()
	time.Sleep(10 * time.Second)
}

// setName gives a node a name for its next start, as --name does.
func setName(n *clustertest.Node, name string) {
	n.Config.Node.Name = name
	n.Config.Sources = config.Sources{"node.name": "--name"}
}

func TestARenamedNodeKeepsItsPlacementsAndSettingsAcrossARestart(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3)
		a, b := nodes[0], nodes[1]
		command(t, a, "place m --nodes b", 0)
		command(t, a, "config set --node b node.labels.room cellar", 0)
		command(t, a, "config set schedule.weights.B 3", 0)

		tr.run(a, "rename b tower", 0)
		wantName(t, c, b.ID(), "tower")
		tr.grep(a, "audit", 0, "tower")
		command(t, b, "config set gateway.queue.max 8k", 0)
		wantStatus(t, a.Ask("GET", "/api/v1/audit", ""), http.StatusOK, `"node":"tower"`)
		if r := b.Generate("m", "hi"); r.Status != http.StatusOK {
			t.Fatal(r)
		}
		wantStatus(t, b.Ask("GET", "/api/v1/history", ""), http.StatusOK, `"client":"tower"`)

		b.Config.Node.Name = "another-host-name"
		restartAndSettle(c, b)
		wantName(t, c, b.ID(), "tower")
		wantStatus(t, a.Ask("GET", "/api/v1/models", ""), http.StatusOK, `"nodes":["tower"]`)
		if labels := a.Sees("tower").Labels; labels["room"] != "cellar" {
			t.Errorf("its labels are %v", labels)
		}
		settings := a.Ask("GET", "/api/v1/cluster/config", "")
		wantStatus(t, settings, http.StatusOK, `{"name":"schedule.weights.tower","value":"3"}`)
		if strings.Contains(settings.Body, "weights.B") {
			t.Errorf("the old name still has a weight: %v", settings)
		}
	})
}

func TestARenameOverridesAConfiguredNameUntilThatChanges(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.New()
		setName(a, "first")
		a.Start()
		command(t, a, "rename first studio", 0)
		restartAndSettle(c, a)
		wantName(t, c, a.ID(), "studio")
		for _, name := range []string{"second", "first"} {
			setName(a, name)
			restartAndSettle(c, a)
			wantName(t, c, a.ID(), name)
		}
	})
}

func TestARenamedNodeTakesItsNameToAnotherCluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Start(1)
		token := c.Token()
		b := c.Add(func(s *clustertest.Setup) { s.Alone = true })
		command(t, b, "rename b tower", 0)
		b.Config.Cluster.Join = token
		restartAndSettle(c, b)
		wantName(t, c, b.ID(), "tower")
	})
}

func TestARefusedRenameChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3)
		a, b, third := nodes[0], nodes[1], nodes[2]
		command(t, a, "config set schedule.weights.b 3", 0)
		operator := regexp.MustCompile(`omx_[\w-]+`).FindString(command(t, a, "key create --name ann --role operator", 0, "omx_"))
		const path = "/api/v1/nodes/b/rename"
		wantStatus(t, a.Ask("POST", path, `{"name":"new"}`, "Authorization", "Bearer "+operator), http.StatusForbidden)
		tr.response("a rename without a name", a.Ask("POST", path, `{}`), http.StatusBadRequest)
		tr.response("a rename of b to C", a.Ask("POST", path, `{"name":"C"}`), http.StatusConflict)
		tr.run(a, "rename b <b>x</b>", 1)
		tr.run(a, "rename b "+strings.Repeat("x", 64), 1)
		tr.run(a, "rename b "+operator, 1)
		tr.run(a, "rename nobody new", 1)
		tr.run(a, "rename b", 2)

		file := filepath.Join(b.Config.Node.DataDir, member.File)
		if err := os.Rename(file, file+".aside"); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(filepath.Join(file, "obstacle"), 0o700); err != nil {
			t.Fatal(err)
		}
		tr.mask(`: [^:\n]*FILE.*`, ": ERROR") // the system's own words
		tr.run(a, "rename b new", 1)
		if err := os.RemoveAll(file); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(file+".aside", file); err != nil {
			t.Fatal(err)
		}

		third.Kill()
		c.Await("c to be dead", func() bool { return a.Sees("c").Condition == cluster.Dead })
		tr.run(a, "rename c new", 1)
		tr.run(a, "rename b c", 1)
		b.Isolate()
		c.Await("b to lose the quorum", func() bool { return b.Sees("a").Condition == cluster.Dead })
		tr.run(b, "rename b new", 1)
		b.Rejoin()
		third.Start()
		restartAndSettle(c, b)
		wantName(t, c, b.ID(), "b")
		settings := a.Ask("GET", "/api/v1/cluster/config", "")
		wantStatus(t, settings, http.StatusOK, `"values":[{"name":"schedule.weights.b","value":"3"}]`)
	})
}

func TestOfTwoNodesThatAreGivenOneNameOneKeepsItsOwn(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		var renames sync.WaitGroup
		statuses := make([]int, 2)
		for i, n := range nodes[1:] {
			renames.Go(func() { statuses[i] = n.Ask("POST", "/api/v1/nodes/"+n.Name+"/rename", `{"name":"tower"}`).Status })
		}
		renames.Wait()
		loser := slices.Index(statuses, http.StatusConflict)
		if loser < 0 || statuses[1-loser] != http.StatusOK {
			t.Fatalf("the statuses are %v", statuses)
		}
		lost := nodes[1+loser]
		restartAndSettle(c, lost)
		wantName(t, c, lost.ID(), lost.Name)
		wantName(t, c, nodes[2-loser].ID(), "tower")
	})
}

func TestANodeWithAWeightInAFileIsNotRenamed(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(2, clustertest.Only("a", func(s *clustertest.Setup) {
			s.Config.Schedule.Policy = "weighted"
			s.Config.Schedule.Weights = map[string]float64{"b": 0, "mini": 0}
			s.Config.Sources = config.Sources{"schedule.weights": "config.yaml:3"}
		}))[0]
		newTranscript(t).run(a, "rename b tower", 1)
		command(t, a, "rename b mini", 0)
	})
}

func TestANodeThatJoinsWithTheSecretIsNotRenamed(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		a.Config.Cluster.Secret = rand.Text() + rand.Text()
		a.Config.P2P.DNS = []string{"nodes.test"}
		a.Restart()
		command(t, a, "rename a tower", 1, "cluster.secret", "node.name")
	})
}

func TestANewPCTakesOverTheNameOfTheDeadOneInEitherOrder(t *testing.T) {
	gaming := func(s *clustertest.Setup) { s.Config.Node.Name = "gaming" }
	for _, joinsFirst := range []bool{true, false} {
		t.Run(fmt.Sprintf("joins first: %v", joinsFirst), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(2)[0]
				dead := c.Add(gaming)
				c.AwaitSettled()
				dead.Kill()
				c.Await("gaming to be dead", func() bool { return a.Sees("gaming").Condition == cluster.Dead })
				if !joinsFirst {
					command(t, a, "remove gaming", 0)
				}
				pc := c.New(gaming)
				pc.Start()
				if joinsFirst {
					c.Await("gaming-2 to report", func() bool { return a.Sees("gaming-2").DesiredName == "gaming" })
					tr := newTranscript(t)
					tr.grep(a, "doctor", 1, "^WARN +gaming-2:")
					tr.add("# what install says on the new PC", setup.MembershipText(pc.Status(), true))
					command(t, a, "remove gaming", 0, "ollamamax rename gaming-2 gaming")
					time.Sleep(news)
					command(t, a, "remove gaming", 1) // a repeated command must not remove the new PC
					command(t, a, "rename gaming-2 gaming", 0)
				}
				c.AwaitWithin(news, "the old name", func() bool { return a.View().NameOrID(pc.ID()) == "gaming" })
				restartAndSettle(c, pc)
				wantName(t, c, pc.ID(), "gaming")
			})
		})
	}
}

func TestRenamingOneOfTwoNamesakesLeavesTheOtherItsName(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		second := c.New(func(s *clustertest.Setup) { s.Config.Node.Name = "a" })
		second.Start()
		c.Await("a-2 to report", func() bool { return a.Sees("a-2").DesiredName == "a" })
		command(t, a, "rename a studio", 0)
		time.Sleep(time.Minute)
		command(t, a, "rename a-2 tower", 0)
	})
}
