package selftest

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestAModelOnTheCPUFailsOnlyWhereAGPUShouldRunIt(t *testing.T) {
	for name, row := range map[string]struct {
		gpus []cluster.Accelerator
		want string
	}{
		"no GPU":              {nil, api.CheckSkipped},
		"integrated graphics": {[]cluster.Accelerator{{Maker: cluster.Intel, BuiltIn: true, Use: cluster.Unused}}, api.CheckSkipped},
		"an unused NVIDIA":    {[]cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Unused}}, api.CheckFailed},
		"an expected AMD":     {[]cluster.Accelerator{{Maker: cluster.AMD, Use: cluster.Expected}}, api.CheckFailed},
	} {
		n := &cluster.Node{Room: &cluster.Room{}, Accelerators: row.gpus}
		n.Engine, n.Loaded = &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama)}, []cluster.Loaded{{Name: "m"}}
		if got := onGPU(t.Context(), &subject{Target: n.Main(), model: "m:latest"}); got.Result != row.want {
			t.Errorf("%s: %+v, want %s", name, got, row.want)
		}
	}
}

func TestOnlyAnEngineOnTheInternetMayCharge(t *testing.T) {
	for ip, want := range map[string]bool{"203.0.113.7": true, "192.168.1.5": false, "100.70.0.1": false, "": false} {
		if got := mayCharge(&cluster.Engine{Site: &cluster.Site{IP: ip}}); got != want {
			t.Errorf("%q: %v", ip, got)
		}
	}
}
