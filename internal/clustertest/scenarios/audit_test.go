package scenarios

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestTheAuditLogShowsThatAStreamedPullHasFailed(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startWithRegistry(t, c, 1)[0]
		for path, body := range map[string]string{
			"/api/pull":                      `{"model":"absent"}`,
			"/api/v1/models/absent/download": `{"stream":true}`,
		} {
			expect(t, 200, a.Ask("POST", path, body))
			entries := getAsOwner[api.Audit](t, a, "/api/v1/audit").Entries
			if got := entries[len(entries)-1]; got.Status < 400 {
				t.Errorf("%s: got %+v, want the status of an error", path, got)
			}
		}
	})
}
