package enginetest

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest/sched"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// Commands returns the command lines of the runners on a GPU, from which a node reads their slots and context windows.
// As in Ollama, a runner exists from the start of its load.
func (s *Server) Commands() (all runner.Commands) {
	stored := s.models.list()
	for _, l := range s.memory.runners() {
		i := slices.IndexFunc(stored, named(l.Name))
		if i < 0 {
			continue
		}

		slots := s.memory.slotsOf(l.Model)
		args := []string{"llama-server", "--model", stored[i].file, "-c", fmt.Sprint(l.context * slots), "-np", fmt.Sprint(slots)}
		if l.Embedding {
			args = append(args, "--embedding")
		}
		all = append(all, args)
	}
	return all
}

// runners returns the loaded models, and the one that is loading.
func (m *memory) runners() []loadedModel {
	m.lock()
	defer m.mu.Unlock()

	all := m.describe(m.sched.List())
	for id, c := range m.calls {
		if m.sched.State(id) == sched.Loading {
			all = append(all, loadedModel{Model: c.model, context: c.context})
		}
	}
	return all
}
