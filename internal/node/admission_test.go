package node_test

import (
	"errors"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/member/admission"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

func TestOneMembersWordIsNotEnoughForANodeThatWasAway(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b, away := c.Add(), c.Add(), c.Add(named("away"), ownModel)
		awaitVoters(t, c, toGetAVote, a, b, away)
		away.Stop()
		e := c.Add(named("e"))
		awaitVoters(t, c, toReplace, a, b, e) // e in place of the one that is away
		a.Restart()
		awaitVoters(t, c, toRejoin, a, b, e)
		lead(t, e)
		c.AwaitWithin(toSpread, "a majority without b", func() bool {
			return a.View().Leader == e.ID() && e.View().Node(a.ID()).Condition == cluster.Alive
		})
		b.Stop()

		// Of the voters that it knows only a is up. The newcomer lets a lead, which the one that was away knows.
		refusals := func() int { return strings.Count(away.Log(), "an unknown node is trying to connect") }
		before := refusals()
		away.Start()
		checkServedBy(t, away, away)
		c.AwaitWithin(toRejoin, "the refusal", func() bool { return refusals() > before })
		const toGiveWay = 3 * time.Second // for so long a leader lets a member refuse it
		c.AwaitWithin(toGiveWay+toRejoin, "that it knows all", func() bool {
			return len(away.View().Nodes) == 4 && a.View().Leader == a.ID()
		})
	})
}

func TestWhomNobodyKnowsAnyMoreComesBackWithAToken(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, away := c.Add(), c.Add(named("away"), ownModel)
		c.AwaitWithin(toSpread, "both", func() bool { return len(a.View().Nodes) == 2 })
		away.Stop()
		e, f := c.Add(named("e")), c.Add(named("f"))
		awaitVoters(t, c, toReplace, a, e, f)
		lead(t, e)
		remove(t, e, a)
		a.Stop()

		away.Start()
		c.AwaitWithin(toRejoin, "what to do", func() bool { return strings.Contains(away.Log(), "start this node with --join") })
		checkServedBy(t, away, away)
		if _, knows := stateOf(away).Members[e.ID()]; knows || away.Process().Member().Admit(e.ID()) == nil {
			t.Error("it lets in a node that no member of its own has named")
		}
		away.Stop()
		startWith(away, tokenOf(t, e).Text())
		c.AwaitWithin(toRejoin, "that it knows all", func() bool { return len(away.View().Nodes) == 3 && away.View().Quorum })
	})
}

func TestWhoIsNoMemberReachesNothingButTheJoin(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add()
		c.AwaitWithin(toSpread, "both", func() bool { return len(a.View().Nodes) == 2 && b.View().Quorum })
		removed, err := mesh.LoadIdentity(filepath.Join(b.Config.Node.DataDir, member.IdentityFile))
		if err != nil {
			t.Fatal(err)
		}
		remove(t, a, b)
		b.Stop()
		stranger, err := mesh.LoadIdentity(filepath.Join(t.TempDir(), "key"))
		if err != nil {
			t.Fatal(err)
		}
		for _, who := range []struct {
			name string
			key  crypto.PrivKey
			want error
		}{{"a stranger", stranger, cluster.ErrNotMember}, {"a removed member", removed, cluster.ErrBarred}} {
			host, err := mesh.Open(mesh.Config{Listen: []string{"/ip4/127.0.0.1/tcp/0"}}, who.key, nil, mesh.Deps{Network: b.Host})
			if err != nil {
				t.Fatal(err)
			}
			host.AddAddrs(a.ID(), a.Process().Mesh().Addrs())
			for _, protocol := range []string{"raft/1", peercall.Protocol, "heartbeat/1", "entry/1", "no/1"} {
				conn, err := host.Dial(t.Context(), a.ID(), protocol)
				if err != nil {
					t.Fatal(err)
				}
				if got := refusalOf(conn); !errors.Is(got, who.want) {
					t.Errorf("%s asks for %s: %v", who.name, protocol, got)
				}
			}
			host.Close()
		}
	})
}

// refusalOf reads the refusal of a peer's gate.
func refusalOf(conn net.Conn) error {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second)) // a stream that is gone fails at the read
	_, err := conn.Read(make([]byte, 1))
	if refused, ok := errors.AsType[*mesh.RefusedError](err); ok {
		return admission.Refusal(refused.Reason)
	}
	return err
}
