package e2e

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAPromptIsAnsweredWhileALaptopMoves(t *testing.T) {
	t.Parallel()
	c := newInternet(t, site{"rented", noNAT}, site{"laptop", noNAT})
	rented, laptop := c.members[0], c.members[1]
	form(t, rented, laptop)
	c.awaitPath(laptop, rented, cluster.Direct)
	c.prompt(laptop, rented)
	c.moveOut(laptop, 3, noNAT)
	done := make(chan error, 1)
	go func() {
		_, err := complete(laptop.url+"/api/generate", `{"model":"rented","prompt":"x","options":{"num_predict":5}}`)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Error("the prompt still waits on the connection from the old network")
	}
}
