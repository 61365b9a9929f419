package split

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOnlyAModelThatSurelyFitsNowhereIsSpreadUnasked(t *testing.T) {
	const name = "big:latest"
	type world struct {
		self, other cluster.Node
		desired     map[string]cluster.Desired
	}
	for what, tc := range map[string]struct {
		change func(*world)
		want   bool
	}{
		"it is too large":         {func(*world) {}, true},
		"it fits":                 {func(w *world) { w.self.Memory.Total = 32e9 }, false},
		"it runs, if slowly":      {func(w *world) { w.self.Loaded = []cluster.Loaded{{Name: name}} }, false},
		"nobody lends":            {func(w *world) { w.other.Lends = nil }, false},
		"it may fit on a card":    {func(w *world) { w.self.GPUs, w.self.Room = []string{"NVIDIA"}, &cluster.Room{} }, false},
		"a larger machine has it": {func(w *world) { w.other.Models, w.other.Memory.Total = w.self.Models, 32e9 }, false},
		"it fits on the cards":    {func(w *world) { w.self.Room = &cluster.Room{All: cluster.Memory{Total: 42e9}} }, false},
		"the card is too small": {func(w *world) {
			w.self.GPUs, w.self.Room = []string{"NVIDIA"}, &cluster.Room{All: cluster.Memory{Total: 20e9}}
		}, true},
		"it fits barely, and fails": {func(w *world) {
			w.self.Room = &cluster.Room{All: cluster.Memory{Total: 26e9}}
			w.self.Symptoms = []cluster.Symptom{{Class: cluster.ModelFails, Model: name}}
		}, true},
		"only Ollama reads it": {func(w *world) { w.self.Models[0].Footprint.OllamaOnly = "gptoss" }, false},
		"a person placed it":   {func(w *world) { w.desired[name] = cluster.Desired{Digest: "d", Nodes: []cluster.NodeID{"self"}} }, false},
		"it fails beside a card": {func(w *world) {
			w.self.GPUs, w.self.Symptoms = []string{"NVIDIA"}, []cluster.Symptom{{Class: cluster.ModelFails, Model: name}}
		}, true},
	} {
		s := cluster.NewState()
		w := world{desired: s.Models}
		w.self = cluster.Node{
			ID:     "self",
			Models: []cluster.Model{{Name: name, Digest: "d", Footprint: &cluster.Footprint{Weights: 24e9}}},
		}
		w.other = cluster.Node{ID: "other", State: cluster.Active, Lends: &cluster.Lends{Total: 12e9, Free: 12e9, Version: "8"}}
		w.self.Memory.Total = 16e9
		tc.change(&w)
		v := cluster.NewView("self", time.Now(), []*cluster.Node{&w.self, &w.other})
		v.Quorum = true
		if got := Needed(v, s, name); got != tc.want {
			t.Errorf("%s: %v", what, got)
		}
	}
}
