package scenarios

import (
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestTheHistoryHasNoWindowThatWasNeverLoaded(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(withGPU)
		askLong(n, 4, 700)
		time.Sleep(5 * time.Second)

		loaded := gjson.Get(askDirectly(t, n, "/api/ps", ""), "models.0.context_length").Int()
		history, err := n.API().Do(t.Context(), "GET", "/api/v1/history", nil)
		got := gjson.GetBytes(history, "entries.0.context")
		if err != nil || !got.Exists() || (got.Int() != loaded && got.Int() != 0) {
			t.Errorf("got %s (%v), want the window %d or none", history, err, loaded)
		}
	})
}
