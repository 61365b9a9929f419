package e2e

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestTheOverviewOffersFailover(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()

	// The default of the harness sets models.replicas to 1, which rules out the offer.
	const settings = `mirror: "http://127.0.0.1:9"`
	studio, ofStudio := folderMember(t, "studio", settings)
	tower, ofTower := folderMember(t, "tower", settings)
	write(t, ofStudio, "story", 2<<20, 1)
	write(t, ofTower, "coder", 3<<20, 2)
	write(t, ofStudio, "private", 4<<20, 3)
	form(t, studio, tower)

	browseAsOwner(t, studio, "failover-offer.mjs")
	eventually(t, "each chosen model has two replicas", func() bool {
		return len(heldBy(t, studio, "story")) == 2 && len(heldBy(t, studio, "coder")) == 2
	})
	if holders := heldBy(t, studio, "private"); len(holders) != 1 {
		t.Errorf("got the model that was left out on %v, want it only on studio", holders)
	}
}
