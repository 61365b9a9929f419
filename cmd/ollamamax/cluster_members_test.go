package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/fault/health"
)

// saysRemoved reports whether a node lists only itself, as removed.
func saysRemoved(n *clustertest.Node) bool {
	nodes := n.Status().Nodes
	return len(nodes) == 1 && nodes[0].Left != ""
}

// awaitMembers waits until the cluster has settled, and fails the test unless a node then lists so many nodes and voters.
func awaitMembers(t *testing.T, c *clustertest.Cluster, n *clustertest.Node, nodes, voters int) {
	t.Helper()
	c.AwaitSettled()
	c.AwaitWithin(news, fmt.Sprintf("%d nodes and %d voters at %s", nodes, voters, n.Name), func() bool {
		s := n.Status()
		return len(s.Nodes) == nodes && s.Voters == voters && s.Quorum
	})
}

func TestTokensThatDoNotAdmitChangeNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a, foreign := c.Start(1)[0], c.Start(1, func(s *clustertest.Setup) { s.Alone = true })[0]
		create := func(n *clustertest.Node, flags string) cluster.JoinToken {
			token, err := cluster.ParseToken(regexp.MustCompile(`omx1-[\w-]+`).FindString(command(t, n, "token create "+flags, 0)))
			if err != nil {
				t.Fatal(err)
			}
			return token
		}
		good, expired, revoked := create(a, ""), create(a, "--ttl 1ms"), create(a, "")
		time.Sleep(2 * time.Millisecond)
		list := a.Ask("GET", "/api/v1/tokens", "")
		if !strings.Contains(list.Body, revoked.ID) || strings.Contains(list.Body, "omx1-") {
			t.Errorf("the tokens are listed as %v", list)
		}
		command(t, a, "token revoke "+revoked.ID, 0)
		wrong := good
		wrong.Secret = slices.Clone(good.Secret)
		wrong.Secret[0] ^= 1
		misled := create(foreign, "") // a token of the one cluster with the addresses of the other
		misled.Addrs = good.Addrs

		newcomer := c.New()
		for _, tc := range []struct {
			token string
			want  error
		}{
			{good.Text()[:len(good.Text())-5], cluster.ErrTokenDamaged},
			{"hello", cluster.ErrTokenDamaged},
			{wrong.Text(), cluster.ErrTokenSecret},
			{expired.Text(), cluster.ErrTokenExpired},
			{revoked.Text(), cluster.ErrTokenUnknown},
			{misled.Text(), cluster.ErrTokenUnknown},
		} {
			newcomer.Config.Cluster.Join = tc.token
			err := newcomer.TryStart()
			if err == nil || !strings.HasPrefix(err.Error(), "join: ") || !strings.Contains(err.Error(), tc.want.Error()) {
				t.Fatalf("%v, want an error with %q", err, tc.want)
			}
			if nodes := a.Status().Nodes; len(nodes) != 1 {
				t.Errorf("%s: the cluster has %d nodes", tc.want, len(nodes))
			}
			if _, err := os.Stat(filepath.Join(newcomer.Config.Node.DataDir, "membership.json")); err == nil {
				t.Errorf("%s: the refused node has kept a membership", tc.want)
			}
		}
		newcomer.Config.Cluster.Join = good.Text()
		newcomer.Start()
	})
}

func TestEitherOfTwoNodesMayBeClosed(t *testing.T) {
	t.Parallel()
	for _, role := range []cluster.Role{cluster.Voter, cluster.Observer} {
		t.Run(string(role), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				c.Start(2)
				closed, stays := c.Leader(), c.Followers()[0]
				if role == cluster.Observer {
					closed, stays = stays, closed
				}
				closed.Stop()
				wantServed(t, stays, "m", stays)
				command(t, stays, "remove "+closed.Name, 0)
				if s := stays.Status(); len(s.Nodes) != 1 || !s.Quorum {
					t.Errorf("%+v", s)
				}
				// The removed node learns that it was removed, says so, and serves only its own engine's models.
				closed.Start()
				c.AwaitWithin(news, "the removed node to say so", func() bool { return saysRemoved(closed) })
				wantServed(t, closed, "m", closed)
				wantStatus(t, closed.Ask("GET", "/readyz", ""), 503)
				closed.Config.Cluster.Join = c.Token()
				closed.Restart()
				awaitMembers(t, c, stays, 2, 1)
			})
		})
	}
}

func TestARemovedNodeThatRunsGetsNowhere(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3, clustertest.Only("b", clustertest.Models("m", "at-b")))
		removed := nodes[1]
		tr.run(nodes[2], "remove b", 1)
		command(t, nodes[2], "remove b --force", 0)
		for _, n := range []*clustertest.Node{nodes[0], nodes[2]} {
			wantStatus(t, n.Generate("at-b", "x"), 404)
		}
		c.AwaitWithin(news, "b to say that it was removed", func() bool { return saysRemoved(removed) })
		wantServed(t, removed, "at-b", removed)
		command(t, removed, "status", 0)
		if lost := unavailableModels(removed.Status().Nodes); len(lost) > 0 {
			t.Errorf("%v are reported as unavailable, want its own models to be available", lost)
		}
		c.Await("b to found its own cluster", func() bool { return removed.State().Founded() })
		tr.run(removed, "drain a", 1)
		command(t, removed, "key create owner", 0)
		awaitMembers(t, c, nodes[0], 2, 1)
	})
}

func TestTheRunningVoterOfTwoCanGo(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ asked, line string }{{"a", "leave"}, {"a", "remove a"}, {"b", "remove a"}} {
		t.Run(tc.line+" on "+tc.asked, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2)
				voter, other := nodes[0], nodes[1]
				if c.Leader() != voter {
					t.Fatal("the founder does not lead")
				}
				command(t, c.Node(tc.asked), tc.line, 0)
				awaitMembers(t, c, other, 1, 1)
				command(t, other, "token create", 0)
				voter.Stop()
				command(t, other, "token create", 0)
			})
		})
	}
}

func TestTheOnlyVoterCannotLeaveWhileNobodyCanTakeOver(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Start(2)
		voter, other := c.Leader(), c.Followers()[0]
		other.Kill()
		c.AwaitWithin(health.DeadAfterBreak, "the other's death", func() bool { return voter.Sees(other.Name).Condition == cluster.Dead })
		newTranscript(t).run(voter, "leave --force", 1)
		// The refused command changed nothing: the other node can come back, stop, and be removed.
		other.Start()
		awaitMembers(t, c, voter, 2, 1)
		other.Stop()
		command(t, voter, "remove "+other.Name, 0)
	})
}

func TestANodeCanLeave(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"leader", "follower"} {
		t.Run(which, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				c.Start(3)
				leaving, stays := c.Leader(), c.Followers()[0]
				if which == "follower" {
					leaving, stays = stays, leaving
				}
				command(t, leaving, "leave", 0)
				awaitMembers(t, c, stays, 2, 1)
				if !saysRemoved(leaving) {
					t.Errorf("%+v", leaving.Status().Nodes)
				}
				command(t, stays, "drain "+leaving.Name, 1, "ollamamax nodes")
			})
		})
	}
}

func TestRecoverMakesTheLastNodeTheOnlyVoter(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3)
		last := nodes[0]
		recoverIn := func(situation, dir string, want int) {
			t.Helper()
			status, output := runOn(t, last, "recover", "--data-dir", dir)
			if status != want {
				t.Fatalf("recover %s: status %d, want %d: %s", situation, status, want, output)
			}
			tr.add("# recover "+situation, output)
		}
		recoverIn("in an empty folder", t.TempDir(), 1)
		recoverIn("while the node runs", last.Config.Node.DataDir, 1)
		for _, n := range nodes {
			n.Kill()
		}
		last.Stop()
		recoverIn("after all nodes have stopped", last.Config.Node.DataDir, 0)
		last.Start()
		c.AwaitWithin(news, "the recovered node to lead", func() bool {
			s := last.Status()
			return s.Leader == "a" && s.Quorum && s.Voters == 1
		})
		command(t, last, "remove b", 0)
		command(t, last, "remove c", 0)
	})
}

func TestWithoutAQuorumPromptsAreAnsweredAndWritesSayWhy(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3)
		a, spare := nodes[0], c.Token()
		nodes[1].Kill()
		nodes[2].Kill()
		c.AwaitWithin(health.DeadAfterBreak, "a to see that it is alone", func() bool {
			return !a.Status().Quorum && a.Sees("b").Condition == cluster.Dead && a.Sees("c").Condition == cluster.Dead
		})
		for range 20 {
			wantServed(t, a, "m", a)
		}
		wantStatus(t, a.Ask("GET", "/readyz", ""), 200) // since it answers prompts
		tr.run(a, "remove b", 1)

		// A join fails with a clear error, and works when there is a quorum again.
		newcomer := c.New(func(s *clustertest.Setup) { s.Config.Cluster.Join = spare })
		err := newcomer.TryStart()
		if err == nil {
			t.Fatal("got a join without a quorum, want an error")
		}
		tr.add("# a join without a quorum", err.Error())
		nodes[1].Start()
		c.AwaitWithin(news, "a quorum", func() bool { return a.Status().Quorum })
		command(t, a, "drain c", 0)
		newcomer.Start()
		c.AwaitWithin(news, "the newcomer to be a member", func() bool { return a.Sees("d").Condition == cluster.Alive })
	})
}

func TestLeadershipIsHandedOver(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(4)[0]
		byRole := map[cluster.Role]*clustertest.Node{}
		for _, n := range c.Followers() {
			byRole[a.Sees(n.Name).Role] = n
		}
		voter, observer := byRole[cluster.Voter], byRole[cluster.Observer]
		if s := a.Status(); voter == nil || observer == nil || s.Voters != 3 {
			t.Fatalf("four nodes are three voters and an observer: %+v", s)
		}

		// The nodes' random ids decide the order of the voters.
		tr.mask(`\b[a-d], [a-d], [a-d]\b`, "VOTERS")
		tr.mask(`\b`+observer.Name+`\b`, "OBSERVER")

		const soon = 250 * time.Millisecond // an election would begin only after half a second
		command(t, observer, "leader "+voter.Name, 0)
		c.AwaitWithin(soon, "the new leader", func() bool { return observer.Status().Leader == voter.Name })
		tr.run(a, "leader "+observer.Name, 1)
		voter.Stop()
		c.AwaitWithin(soon, "the successor of a leader that has stopped", func() bool {
			s := observer.Status()
			return s.Leader != voter.Name && s.Leader != "" && s.Quorum
		})
	})
}

func TestDrainLetsStreamsEndAndSendsNothingNew(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Models(), clustertest.Only("b", clustertest.Models("m"), tenTokensASecond))
		a, b := nodes[0], nodes[1]
		long := clienttest.NewPrompt("long", "/api/generate", "m", "x", 100, true)
		stream := clienttest.AskAll(t.Context(), a.HTTP(), a.URL(), []clienttest.Prompt{long})
		time.Sleep(time.Second)
		command(t, nodes[2], "drain b --force", 0)
		if state := a.Sees("b").State; state != cluster.Draining {
			t.Errorf("b is %s", state)
		}
		wantStatus(t, a.Generate("m", "x"), 503) // although only b has the model
		wantStatus(t, b.Ask("GET", "/readyz", ""), 503)
		if why := stream()[0].Incomplete(); why != "" {
			t.Errorf("the stream was not let to its end: %s", why)
		}
		wantStatus(t, a.Ask("POST", "/api/copy", `{"source":"m","destination":"m2"}`), 200)
		c.AwaitWithin(news, "b to be drained", func() bool {
			return a.Sees("b").State == cluster.Drained && nodes[2].Sees("b").State == cluster.Drained
		})
		command(t, b, "undrain b", 0)
		wantServed(t, a, "m", b)
	})
}

func tenTokensASecond(s *clustertest.Setup) { s.Engine.TokenGap = 100 * time.Millisecond }

func TestUndrainWithoutANameEndsTheReservationOfThisNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		b := c.Start(2)[1]
		tr.run(b, "drain --for 3h", 0)
		tr.run(b, "undrain", 0)
		time.Sleep(news)
		if why := b.Sees("b").Unavailable; why != "" {
			t.Errorf("b is unavailable (%s), want its reservation to have ended", why)
		}
		tr.run(b, "undrain a b", 2)
	})
}
