package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
)

func TestTheOnlyVoteStaysOverAnAnnouncedRestartButNotOverAShutdown(t *testing.T) {
	for _, alwaysOn := range []string{"auto", "off", "on"} {
		t.Run(alwaysOn, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, func(s *clustertest.Setup) { s.Config.Node.AlwaysOn = alwaysOn })
				voter, other := nodes[0], nodes[1]
				time.Sleep(time.Minute)
				awaitOnlyVoter(c, voter)

				if err := datadir.AnnounceRestart(voter.Config.Node.DataDir); err != nil {
					t.Fatal(err)
				}
				voter.Restart()
				datadir.WithdrawRestart(voter.Config.Node.DataDir)
				time.Sleep(time.Minute)
				if v := other.View(); v.Leader != voter.ID() || v.Voters != 1 {
					t.Fatalf("got the leader %s among %d voters, want %s alone", v.Leader, v.Voters, voter.ID())
				}

				voter.Stop()
				awaitOnlyVoter(c, other)
			})
		})
	}
}
