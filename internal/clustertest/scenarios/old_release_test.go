package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestAMemberThatIsTooOldIsRefusedLosesNothingAndReturnsAfterItsUpgrade(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Only("c", clustertest.Models("m", "own")))
		a, old := nodes[0], nodes[2]
		_, earlierKey := guestsKey(t, a)
		member := a.State().Members[old.ID()]

		old.StateFormat = cluster.OldestPeerFormat - 1
		old.Restart()
		c.Await("the refusal of c", func() bool {
			return a.Sees("c").Cause == cluster.CauseOldRelease && nodes[1].Sees("c").Cause == cluster.CauseOldRelease
		})
		c.Await("the advice to upgrade", func() bool {
			faults := a.Ask("GET", "/api/v1/faults", "").Body
			return strings.Contains(faults, "c runs a version of OllamaMax that is too old") && strings.Contains(faults, "Upgrade every node")
		})

		// The others go on without it, and it still serves its own clients.
		_, laterKey := guestsKey(t, a)
		time.Sleep(time.Minute)
		if got := a.Generate("own", "hello"); got.Status == 200 {
			t.Errorf("got %v for the model that only c has, want a refusal", got)
		}
		expect(t, 200, old.Generate("own", "hello"))

		old.StateFormat = 0
		old.Restart()
		c.AwaitSettled()
		c.Await("both API keys on c", func() bool {
			keys := old.State().Keys
			return keys[earlierKey].ID != "" && keys[laterKey].ID != ""
		})
		if got := a.State().Members[old.ID()]; got.Serial != member.Serial || got.Name != member.Name {
			t.Errorf("got the member %+v after the upgrade, want %+v", got, member)
		}
		expect(t, 200, a.Generate("own", "hello"))
	})
}

func TestAMemberOfThePreviousReleaseServesAndFollowsChanges(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("m", "own")))
		a, previous := nodes[0], nodes[1]
		previous.StateFormat = cluster.OldestPeerFormat
		previous.Restart()
		c.AwaitSettled()

		_, id := guestsKey(t, a)
		asAdmin(t, a, "POST", "/keys/"+id+"/rotate", `{"grace":"1h"}`)
		c.Await("the expiry on b", func() bool { return !previous.State().Keys[id].ExpiresAt.IsZero() })
		expect(t, 200, a.Generate("own", "hello"))
	})
}
