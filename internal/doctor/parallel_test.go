package doctor

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestMoreSlotsAreSuggestedIfRequestsOftenQueuedAndVRAMHasRoom(t *testing.T) {
	// A slot of 8,192 tokens takes 1 GiB.
	model := func(name string, gib int64) cluster.Model {
		footprint := &cluster.Footprint{Weights: gib << 30, PerToken: 128 << 10}
		return cluster.Model{Name: name, Slots: 1, Footprint: footprint, Tags: []byte(`{"details":{"family":"llama"}}`)}
	}
	type scene struct {
		node    *cluster.Node
		history []api.HistoryEntry
	}
	freeVRAM := func(gib int64) func(*scene) {
		return func(s *scene) { s.node.Accelerators[0].Memory.Free = gib << 30 }
	}

	for _, tc := range []struct {
		name   string
		change func(*scene)
		want   []string
	}{
		{"ample VRAM", func(*scene) {}, []string{"12 of 24", "OLLAMA_NUM_PARALLEL=4", cluster.FormatMemory(3<<30) + " more VRAM"}},
		{"room for one more slot", freeVRAM(9), []string{"OLLAMA_NUM_PARALLEL=2", cluster.FormatMemory(1<<30) + " more VRAM"}},
		{"no room beside what llama.cpp leaves free", freeVRAM(8), nil},
		{"no room beside the reserves of two GPUs", func(s *scene) {
			gpu := cluster.Accelerator{Memory: cluster.Memory{Total: 8 << 30, Free: 4608 << 20}}
			s.node.Accelerators = []cluster.Accelerator{gpu, gpu}
			s.node.Room = &cluster.Room{Fast: s.node.VRAM()}
		}, nil},
		{"slots that were set by hand", func(s *scene) { s.node.Slots.Total = 1 }, nil},
		{"two models would no longer fit together", func(s *scene) {
			s.node.Models[1] = model("large:latest", 6)
			s.history = append(s.history, api.HistoryEntry{Node: "a", Model: "large:latest", OutputTokens: 1, Context: 8192})
		}, nil},
		{"no GPU", func(s *scene) { s.node.Accelerators = nil }, nil},
		{"too few requests", func(s *scene) { s.history = s.history[:18] }, nil},
		{"several slots already", func(s *scene) { s.node.Models[1].Slots = 2 }, nil},
		{"an architecture with one slot", func(s *scene) { s.node.Models[0].Tags = []byte(`{"details":{"family":"qwen35"}}`) }, nil},
		{"an unknown footprint", func(s *scene) { s.node.Models[0].Footprint = nil }, nil},
		{"another model would spill", func(s *scene) {
			s.history = append(s.history, api.HistoryEntry{Node: "a", Model: "large:latest", OutputTokens: 1, Context: 8192})
		}, nil},
		{"the requests waited for another model", func(s *scene) {
			s.node.Models[1] = model("large:latest", 1)
			for i := 0; i < len(s.history); i += 2 {
				s.history[i].Model = "large:latest"
			}
		}, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := scene{node: &cluster.Node{}}
			s.node.Name = "a"
			s.node.Condition = cluster.Alive
			s.node.Engine = &cluster.Engine{Kind: "ollama", Abilities: abilitytest.Of("ollama")}
			s.node.Models = []cluster.Model{model("m:latest", 5), model("large:latest", 13)}
			s.node.Accelerators = []cluster.Accelerator{{Memory: cluster.Memory{Total: 16 << 30, Free: 16 << 30}}}
			for minute := range 12 {
				first := api.HistoryEntry{
					At: time.Unix(60*int64(minute), 0), Node: "a", Model: "m:latest", OutputTokens: 100, Context: 8192, TotalMS: 5000,
				}
				second := first
				second.QueueMS = 5000
				second.TotalMS = 10000
				s.history = append(s.history, first, second)
			}
			tc.change(&s)

			found := SuggestParallel([]*cluster.Node{s.node}, s.history)
			if len(found) != min(len(tc.want), 1) {
				t.Fatalf("got %v, want %q", found, tc.want)
			}
			for _, part := range tc.want {
				if got := found[0].String(); !strings.HasPrefix(got, "ok") || !strings.Contains(got, part) {
					t.Errorf("got %q, want a harmless finding with %q", got, part)
				}
			}
		})
	}
}
