package e2e

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestAPromptIsAnsweredWhileALaptopMoves(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	c := newInternet(t, site{"rented", noNAT}, site{"laptop", noNAT})
	rented, laptop := c.members[0], c.members[1]
	form(t, rented, laptop)
	c.awaitPath(laptop, rented, cluster.Direct)
	c.prompt(laptop, rented)
	c.moveOut(laptop, 3, noNAT)
	began := time.Now()
	if _, err := complete(laptop.url+"/api/generate", `{"model":"rented","prompt":"x","options":{"num_predict":5}}`); err != nil {
		t.Errorf("got %v, want a response without a wait for the connection from the old network", err)
	}
	checkFigure(t, "the first prompt after the move", time.Since(began), time.Minute)
}
