package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestALongChatAndASmallModelStopTakingTurns(t *testing.T) {
	smallOther := func(s *clustertest.Setup) { s.Engine.Models[1].Size = 1300 << 20 }
	for name, tc := range map[string]struct {
		options []clustertest.Option
		pause   time.Duration
	}{
		"a fast reader": {[]clustertest.Option{onGPU(8), smallOther}, 10 * time.Second},
		"a slow reader": {[]clustertest.Option{onGPU(8), smallOther}, 90 * time.Second},
		"unknown VRAM":  {[]clustertest.Option{onGPU(8), smallOther, unknownVRAM}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, tc.options...)[0]
				turn := func(tokens int) {
					expectReadWhole(t, a, tokens)
					expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"other","prompt":"a title"}`))
					time.Sleep(tc.pause)
				}

				for range 4 {
					turn(7000)
				}
				if windows := windowsOf(a); len(windows) != 3 {
					t.Errorf("got the windows %v, want the default, a generous one, and one that leaves room", windows)
				}

				// The room for the other model is never a reason to truncate.
				for tokens := 9000; tokens <= 17_000; tokens += 2000 {
					turn(tokens)
				}
			})
		})
	}
}
