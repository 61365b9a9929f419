package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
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

func TestAnUpdateWaitsForALeaderOnceForAllModels(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		startWithRegistry(t, c, 3)
		laptop := c.Followers()[0]
		for i, name := range []string{"m", "big"} {
			typeAndRest(t, laptop, "/api/pull", `{"model":"`+name+`","insecure":true}`)
			if _, err := enginetest.WriteModel(c.Registry().Dir, name, 1<<16, uint64(10+i)); err != nil {
				t.Fatal(err)
			}
		}
		update := func() string { return laptop.Ask("POST", "/api/v1/updates", `{"insecure":true}`).Body }

		c.Partition(laptop)
		time.Sleep(time.Minute)
		began := time.Now()
		if got := update(); strings.Count(got, `"state":"failed"`) != 2 || time.Since(began) > 6*time.Second {
			t.Errorf("away from home: got %s after %v, want two failures within 6 s", got, time.Since(began))
		}

		c.Heal()
		if got := update(); strings.Count(got, `"state":"`+api.UpdateBegun+`"`) != 2 {
			t.Errorf("back at home: got %s, want both updates to begin", got)
		}
	})
}
