package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// As in a container, which lacks nvidia-smi.
func TestASpeedProbeDoesNotTakeAnIdleIntegratedGPUForTheOneThatRunsModels(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, _ := fastAndSlow(c, clustertest.Only("b", func(s *clustertest.Setup) {
			smi := machinetest.Prints("GPU-1, A, 24576, 24000, [N/A], 33\n", nil)
			s.Machine = machinetest.GPUBesideRyzen().Disk(500).Install("nvidia-smi", smi).System()
		}))
		time.Sleep(time.Minute)
		for i := range 20 {
			order(t, fast, fmt.Sprint(i), 30).wait()
		}
		if list := fast.Ask("GET", "/api/v1/requests?recent=true", "").Body; strings.Contains(list, "speed probe") {
			t.Error("the node has got a speed probe")
		}
	})
}

func TestAFasterNodeTakesOverWithoutBackgroundLoads(t *testing.T) {
	t.Parallel()
	for _, percent := range []string{"3", "30", "[N/A]"} {
		t.Run(percent, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				fast, slow := fastAndSlow(c, slowLoads, clustertest.Only("a", gpuAt(percent)))
				for _, n := range []*clustertest.Node{fast, slow} {
					askEngine(fast, "POST", "/api/generate", `{"model":"m","keep_alive":0}`)
					time.Sleep(time.Minute)
					for i := range 3 {
						order(t, slow, fmt.Sprint(n.Name, i), 30, "X-Require-Label", "name="+n.Name).wait()
					}
				}
				for i := range 30 {
					order(t, slow, fmt.Sprint(i), 30).wait()
				}
				servedBy(t, fast.Name, order(t, slow, "last", 30).wait())
			})
		})
	}
}
