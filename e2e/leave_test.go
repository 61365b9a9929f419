package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestEitherOfTwoNodesMayBeClosed(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"voter", "observer"} {
		t.Run(which, func(t *testing.T) {
			c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"))
			leader, others := c.leader(t)
			closed, stays := leader, others[0]
			if which == "observer" {
				closed, stays = stays, closed
			}
			closed.stop(t)
			if code, _, text := generate(t, stays, "m", "x"); code != 200 {
				t.Errorf("%d %s", code, text)
			}
			if text, code := run(t, "remove", closed.name, "--api", stays.url); code != 0 {
				t.Fatalf("remove %s on %s: %d %s", closed.name, stays.name, code, text)
			}
			if s, _ := status(t, stays); len(s.Nodes) != 1 || !s.Quorum {
				t.Errorf("%+v", s)
			}
			// The removed node learns that it was removed, says so, and serves only its own engine's models.
			closed.start(t)
			eventually(t, 20*time.Second, "the removed node says so", func() bool {
				s, ok := status(t, closed)
				return ok && len(s.Nodes) == 1 && s.Nodes[0].State == cluster.Removed
			})
			eventually(t, 10*time.Second, "the removed node serves from its own engine", func() bool {
				code, node, _ := generate(t, closed, "m", "x")
				return code == 200 && node == closed.name
			})
			if code, text := ask(t, "GET", closed.url+"/readyz", ""); code != 503 {
				t.Errorf("a removed node is no member, and not ready: %d %s", code, text)
			}
			closed.stop(t)
			closed.start(t, "--join", newToken(t, stays))
			closed.up(t)
			eventually(t, 20*time.Second, "it is a member again", func() bool { return condition(t, stays, closed.name) == cluster.Alive })
		})
	}
}

func TestARemovedNodeThatRunsGetsNowhere(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m", "at-b"), fakeMember(t, "c", "m"))
	if text, code := run(t, "remove", "b", "--api", c[2].url); code != 1 || !strings.Contains(text, "only b can serve at-b") || !strings.Contains(text, "--copy") {
		t.Fatalf("the last copy of a model: %d %s", code, text)
	}
	if text, code := run(t, "remove", "b", "--force", "--api", c[2].url); code != 0 {
		t.Fatalf("%d %s", code, text)
	}
	eventually(t, 20*time.Second, "b says that it was removed", func() bool {
		s, ok := status(t, c[1])
		return ok && len(s.Nodes) == 1 && s.Nodes[0].State == cluster.Removed
	})
	for _, m := range []*member{c[0], c[2]} {
		eventually(t, 10*time.Second, m.name+" has no prompt served by the removed node", func() bool {
			code, _, _ := generate(t, m, "at-b", "x")
			return code == 404
		})
	}
	if code, node, text := generate(t, c[1], "at-b", "x"); code != 200 || node != "b" {
		t.Errorf("the removed node's own engine: %d from %s: %s", code, node, text)
	}
	if text, code := run(t, "token", "create", "--api", c[1].url); code != 1 {
		t.Errorf("a removed node makes tokens: %s", text)
	}
	testCluster{c[0], c[2]}.settled(t) // two are left: one voter, one observer
}

func TestTheRunningVoterOfTwoCanGo(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"leave", "remove, asked of the other", "remove, asked of itself"} {
		t.Run(how, func(t *testing.T) {
			c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"))
			voter, others := c.leader(t)
			other := others[0]
			args := map[string][]string{
				"leave":                      {"leave", "--api", voter.url},
				"remove, asked of the other": {"remove", voter.name, "--api", other.url},
				"remove, asked of itself":    {"remove", voter.name, "--api", voter.url},
			}[how]
			if text, code := run(t, args...); code != 0 {
				t.Fatalf("%v: %d %s", args, code, text)
			}
			others.settled(t)
			newToken(t, other)
			voter.stop(t)
			newToken(t, other)
		})
	}
	// No other node can take over, so the only voter may not leave.
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"))
	voter, others := c.leader(t)
	others[0].crash(t)
	eventually(t, 20*time.Second, "the other is dead", func() bool { return condition(t, voter, others[0].name) == cluster.Dead })
	if text, code := run(t, "leave", "--force", "--api", voter.url); code != 1 || !strings.Contains(text, "no other node is online") {
		t.Errorf("leave of the only voter: %d %s", code, text)
	}
	// The refused command changed nothing: the other node can come back, stop, and be removed.
	others[0].start(t)
	others[0].up(t)
	c.settled(t)
	_, others = c.leader(t)
	others[0].stop(t)
	leader, _ := c.leader(t)
	if text, code := run(t, "remove", others[0].name, "--api", leader.url); code != 0 {
		t.Errorf("remove after a leave that was refused: %d %s", code, text)
	}
}

func TestANodeCanLeave(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"leader", "follower"} {
		t.Run(which, func(t *testing.T) {
			c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
			leader, others := c.leader(t)
			leaving, rest := others[0], testCluster{leader, others[1]}
			if which == "leader" {
				leaving, rest = leader, others
			}
			if text, code := run(t, "leave", "--api", leaving.url); code != 0 {
				t.Fatalf("leave: %d %s", code, text)
			}
			rest.settled(t)
			if s, _ := status(t, leaving); len(s.Nodes) != 1 || s.Nodes[0].State != cluster.Removed {
				t.Errorf("%+v", s.Nodes)
			}
			if text, code := run(t, "drain", leaving.name, "--api", rest[0].url); code != 1 || !strings.Contains(text, "ollamamax nodes") {
				t.Errorf("a node that left can be named: %d %s", code, text)
			}
		})
	}
}

func TestRecoverMakesTheLastNodeTheOnlyVoter(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
	if text, code := run(t, "recover", "--data-dir", c[0].dataDir); code != 1 || !strings.Contains(text, "another") {
		t.Errorf("recover beside a running node: %d %s", code, text)
	}
	for _, m := range c {
		m.crash(t)
	}
	text, code := run(t, "recover", "--data-dir", c[0].dataDir)
	if code != 0 {
		t.Fatalf("recover: %d %s", code, text)
	}
	c[0].start(t)
	c[0].up(t)
	eventually(t, 30*time.Second, "the recovered node leads", func() bool { s, _ := status(t, c[0]); return s.Leader == "a" && s.Quorum && s.Voters == 1 })
	for _, gone := range []string{"b", "c"} {
		if text, code := run(t, "remove", gone, "--api", c[0].url); code != 0 {
			t.Errorf("remove %s: %d %s", gone, code, text)
		}
	}
	if text, code := run(t, "recover", "--data-dir", t.TempDir()); code != 1 || !strings.Contains(text, "--data-dir") {
		t.Errorf("recover in an empty directory: %d %s", code, text)
	}
}
