package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestAPlacementWaitsBrieflyForALeader(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		startWithRegistry(t, c, 3)
		laptop := c.Followers()[0]
		typeAndRest(t, laptop, "/api/pull", `{"model":"m","insecure":true}`)
		place := func() clustertest.Response { return laptop.Ask("PUT", "/api/v1/models/m/placement", `{"replicas":3}`) }

		laptop.Isolate()
		time.Sleep(time.Minute)
		began := time.Now()
		if r := place(); r.Status != 503 || !strings.Contains(r.Body, "no quorum") || time.Since(began) > 6*time.Second {
			t.Errorf("away from home: got %v after %v, want a refusal for lack of a quorum within 6 s", r, time.Since(began))
		}

		laptop.Rejoin()
		expect(t, 200, place())
	})
}
