package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestOwnersGameUnloadsAPreloadThatAClientHasReloaded(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c, preloadsM)
		pc.runAt(0, time.Minute)
		naming(60_000).expectWhole(t, pc.Node, pc.Node, 40_000)
		pc.runAt(97, time.Minute)
		expectInMemory(t, pc.Node, "m", false)
	})
}

func TestOwnersKeepAliveDuringAClientsResponseMakesAModelTheirs(t *testing.T) {
	for _, keepAlive := range []string{"-1", `"24h"`} {
		t.Run(keepAlive, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := startPC(c, tokenGap(time.Second))
				expect(t, 200, pc.Generate("m", "x"))
				time.Sleep(time.Minute)
				time.AfterFunc(20*time.Second, func() {
					askEngine(pc.Node, "POST", "/api/generate", `{"model":"m","keep_alive":`+keepAlive+`}`)
				})
				expect(t, 200, pc.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","options":{"num_predict":60}}`))
				pc.runAt(97, 2*time.Minute)
				expectInMemory(t, pc.Node, "m", true)
			})
		})
	}
}

func TestOwnersGameUnloadsAClientsPinAfterARescue(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startCrowded(t, c)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
		expectReadWhole(t, a, 30_000)
		time.Sleep(time.Minute)
		expectPinned(t, a, "m")
		expect(t, 200, a.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"3h"}`))
		time.Sleep(time.Minute)
		expectInMemory(t, a, "m", false)
		expectInMemory(t, a, "title", false)
	})
}
