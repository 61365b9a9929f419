package doctor

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAGameRuleThatCanNeverApplyGetsAWarning(t *testing.T) {
	type gpus = []cluster.Accelerator
	for name, tc := range map[string]struct {
		percent int
		gpus    gpus
		want    bool
	}{
		"no utilization":             {50, gpus{{}}, true},
		"no rule":                    {0, gpus{{}}, false},
		"no GPU":                     {50, nil, true},
		"one of two GPUs reports it": {50, gpus{{}, {Busy: new(0)}}, false},
		"a sleeping GPU":             {50, gpus{{Asleep: true}}, false},
	} {
		n := &cluster.Node{Name: "pc", NotAboveGPUPercent: tc.percent, Accelerators: tc.gpus}
		got := false
		diagnoseGameRule(n, func(_, _, _ string) { got = true })
		if got != tc.want {
			t.Errorf("%s: got a warning: %v, want %v", name, got, tc.want)
		}
	}
}
