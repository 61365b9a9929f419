package scenarios

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

// shortNight is longer than the models.repair_after of shortNights.
const shortNight = time.Minute

func shortNights(s *clustertest.Setup) { s.Config.Models.RepairAfter = 40 * time.Second }

func comesAndGoes(s *clustertest.Setup) { s.Config.Node.AlwaysOn = "off" }

func staysOn(s *clustertest.Setup) { s.Config.Node.AlwaysOn = "on" }

func suspendFor(n *clustertest.Node, d time.Duration) {
	n.Suspend()
	time.Sleep(d)
	n.Resume()
}

func awaitOnlyVoter(c *clustertest.Cluster, n *clustertest.Node) {
	c.Await(n.Name+" is the only voter", func() bool {
		return !slices.ContainsFunc(c.Running(), func(m *clustertest.Node) bool { return m.View().Voters != 1 || m.View().Leader != n.ID() })
	})
}

func TestTheThirdNightLeavesAQuorumAndNoFault(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, shortNights)
		suspended, shutDown, nas := nodes[0], nodes[1], nodes[2]
		for range 2 {
			time.Sleep(shortNight)
			shutDown.Stop()
			suspendFor(suspended, shortNight)
			shutDown.Start()
			c.AwaitSettled()
		}
		awaitOnlyVoter(c, nas)
		suspended.Isolate()
		shutDown.PowerOff()
		time.Sleep(2 * shortNight)
		if s := nas.Status(); !s.Quorum || s.Problems > 0 {
			t.Errorf("quorum: %v, faults: %d", s.Quorum, s.Problems)
		}
	})
}

func TestAnOutageOrAClockJumpMovesNoVote(t *testing.T) {
	for name, happen := range map[string]func(*clustertest.Cluster, *clustertest.Node){
		"a pulled cable": func(_ *clustertest.Cluster, n *clustertest.Node) {
			n.Isolate()
			time.Sleep(shortNight)
			n.Rejoin()
		},
		"a crash": func(_ *clustertest.Cluster, n *clustertest.Node) {
			n.Restart() // that must not make the crash look like a clean stop
			time.Sleep(shortNight)
			n.PowerOff()
			time.Sleep(shortNight)
			n.Start()
		},
		"a flap each minute": func(_ *clustertest.Cluster, n *clustertest.Node) {
			n.PowerOff()
			time.Sleep(20 * time.Second)
			n.Start()
		},
		"clock jumps": func(_ *clustertest.Cluster, n *clustertest.Node) {
			n.Wall.Set(1000 * time.Hour)
			time.Sleep(20 * time.Second)
			n.Wall.Set(-1000 * time.Hour)
		},
		"a drain": func(c *clustertest.Cluster, n *clustertest.Node) {
			n.Ask("POST", "/api/v1/nodes/"+n.Name+"/drain", "")
			n.Stop()
			time.Sleep(shortNight)
			n.Start()
			c.AwaitSettled()
			n.Ask("POST", "/api/v1/nodes/"+n.Name+"/undrain", "")
		},
		"a power cut": func(c *clustertest.Cluster, _ *clustertest.Node) {
			for _, n := range c.Nodes() {
				n.PowerOff()
			}
			for _, n := range c.Nodes() {
				time.Sleep(shortNight)
				n.Start()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(3, shortNights)
				for range 2 {
					happen(c, nodes[1])
					time.Sleep(40 * time.Second)
				}
				for _, n := range nodes {
					if self := n.View().SelfNode(); self.Intermittent || self.Role != cluster.Voter {
						t.Errorf("%s is a %s; intermittent: %v", n.Name, self.Role, self.Intermittent)
					}
					if r := n.Generate("m", "hi"); r.Status != 200 {
						t.Error(r)
					}
				}
			})
		})
	}
}

func TestAStoppingFollowerLeavesTheQuorumBehind(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Only("c", comesAndGoes))
		c.Await("all vote", func() bool { return nodes[0].View().Voters == 3 })
		nodes[2].PowerOff()
		time.Sleep(8 * time.Second) // it does not count as dead yet
		nodes[1].Stop()
		awaitOnlyVoter(c, nodes[0])
	})
}

func TestNodesThatAreShutDownLeaveTheirVotesToTheLastOne(t *testing.T) {
	for _, alwaysOn := range []string{"auto", "off", "on"} {
		t.Run(alwaysOn, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(3, func(s *clustertest.Setup) { s.Config.Node.AlwaysOn = alwaysOn })
				c.Await("all vote", func() bool { return nodes[2].View().Voters == 3 })
				for _, n := range nodes[1:] {
					time.Sleep(shortNight)
					n.Stop()
				}
				time.Sleep(shortNight)
				if hasQuorum := nodes[0].View().Quorum; hasQuorum != (alwaysOn != "on") {
					t.Errorf("quorum: %v", hasQuorum)
				}
				nodes[1].Start()
				nodes[2].Start()
				c.Await("all vote again", func() bool { return nodes[0].View().Quorum && nodes[0].View().Voters == 3 })
			})
		})
	}
}

func TestThreeServersBesideALaptopKeepTheirVotesDuringARestart(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		laptop := c.Add(comesAndGoes)
		c.AwaitSettled()
		laptop.PowerOff()
		nodes[1].Stop()
		time.Sleep(30 * time.Second)
		if v := nodes[0].View(); v.Voters != 3 || !v.Quorum {
			t.Errorf("%d voters; quorum: %v", v.Voters, v.Quorum)
		}
	})
}

func TestANASWithoutAnEngineVotesBesideALaptop(t *testing.T) {
	simulate(t, func(_ *testing.T, c *clustertest.Cluster) {
		c.Add(comesAndGoes)
		awaitOnlyVoter(c, c.Add(func(s *clustertest.Setup) { s.Config.Engine.Kind, s.Config.Engine.URL = "none", "" }))
	})
}

func TestWithoutAnAlwaysOnNodePromptsGoOnAndTheStatusAdvises(t *testing.T) {
	for first, want := range map[string]string{"on": "Start or reconnect a. If", "off": "No node is always on"} {
		t.Run(first, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(3, comesAndGoes, clustertest.Only("a", func(s *clustertest.Setup) { s.Config.Node.AlwaysOn = first }))
				time.Sleep(10 * time.Second)
				nodes[0].PowerOff()
				nodes[1].PowerOff()
				time.Sleep(2 * time.Minute)
				s := nodes[2].Status()
				advice := strings.Join(doctor.QuorumAdvice(s), " ")
				if s.Quorum || !strings.Contains(advice, want) || (s.Problems > 0) != (first == "on") {
					t.Errorf("quorum: %v, faults: %d, advice: %s", s.Quorum, s.Problems, advice)
				}
				if r := nodes[2].Generate("m", "hi"); r.Status != 200 {
					t.Error(r)
				}
			})
		})
	}
}

func TestAServerThatRestartsWhileTheOtherOneIsDeadKeepsItsVote(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, staysOn, clustertest.Only("c", comesAndGoes))
		c.Await("all vote", func() bool { return nodes[1].View().Voters == 3 })
		nodes[1].PowerOff()
		time.Sleep(shortNight)
		nodes[0].Stop()
		nodes[2].PowerOff()
		nodes[0].Start()
		nodes[1].Start()
		c.Await("the servers have a quorum", func() bool { return nodes[0].View().Quorum })
	})
}

func TestTheOnlyAlwaysOnNodeKeepsItsVoteOverAReboot(t *testing.T) {
	simulate(t, func(_ *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("a", staysOn))
		nas, pc := nodes[0], nodes[1]
		nas.Stop()
		pc.PowerOff()
		nas.Start()
		awaitOnlyVoter(c, nas)
	})
}
