package gauges

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestMetricsHaveOnlyTheKnownFiguresOfLivingAccelerators(t *testing.T) {
	gpu := cluster.Accelerator{Maker: cluster.NVIDIA, Name: "RTX", Memory: cluster.Memory{Total: 24e9, Free: 4e9}, Use: cluster.Used, Busy: new(40), Heat: new(60)}
	view := cluster.NewView("pc", time.Now(), []*cluster.Node{
		{ID: "pc", Name: "pc", Condition: cluster.Alive, Accelerators: []cluster.Accelerator{gpu, {Use: cluster.Unused}}},
		{ID: "off", Name: "off", Condition: cluster.Dead, Accelerators: []cluster.Accelerator{gpu}},
	})
	r := prometheus.NewPedanticRegistry()
	registerAccelerators(r, func() *cluster.View { return view })
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string][]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			got[f.GetName()] = append(got[f.GetName()], m.Gauge.GetValue())
		}
	}
	want := map[string][]float64{
		"ollamamax_accelerator_info": {1, 1}, "ollamamax_accelerator_used": {1, 0},
		"ollamamax_accelerator_memory_bytes": {24e9}, "ollamamax_accelerator_memory_free_bytes": {4e9},
		"ollamamax_accelerator_busy_ratio": {0.4}, "ollamamax_accelerator_temperature_celsius": {60},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
