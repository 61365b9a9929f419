package scenarios

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAPullSaysThatASmallDiskGetsNoSecondReplicaUnasked(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		const size = 1 << 20
		nodes := c.Start(2, clustertest.Models(), func(s *clustertest.Setup) {
			s.Config.Models.Mirror = c.Registry().URL
			s.Config.Models.DiskReserveBytes = 1000
			s.Engine.Folder = t.TempDir()
			s.Machine.DiskFree = func(context.Context, string) int64 { return 3 * size }
		})
		a := nodes[0]

		for edition, pull := range []struct{ model, path, body string }{
			{"mine", "/api/pull", `{"model":"mine"}`},
			{"ours", "/api/v1/models/ours/download", `{"stream":true}`},
		} {
			if _, err := enginetest.WriteModel(c.Registry().Dir, pull.model, size, uint64(edition)); err != nil {
				t.Fatal(err)
			}
			if r := a.Ask("POST", pull.path, pull.body); !strings.Contains(r.Body, "gets no second replica") {
				t.Errorf("%s: got %s, want a warning", pull.path, r.Body)
			}
			time.Sleep(time.Minute)
			if got := len(a.View().Replicas(pull.model)); got != 1 {
				t.Errorf("%s has %d replicas, want 1", pull.model, got)
			}
		}

		if r := a.Ask("PUT", "/api/v1/models/mine/placement", `{"replicas":2}`); r.Status/100 != 2 {
			t.Fatalf("got %d %s, want the advice to work", r.Status, r.Body)
		}
		c.Await("a second replica on request", func() bool { return len(a.View().Replicas("mine")) == 2 })
	})
}
