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

		args := append([]string{"llama-server", "--model", stored[i].file}, l.contextArgs()...)
		args = append(args, "-np", fmt.Sprint(l.slots))
		if l.isShared {
			args = append(args, "--kv-unified")
		}
		if l.Embedding {
			args = append(args, "--embedding")
		}
		all = append(all, args)
	}
	return all
}

// contextArgs returns the arguments that give a runner its window. A fitted window is not among them.
func (l loadedModel) contextArgs() []string {
	switch {
	case l.leastContext > 0:
		return []string{"--fit-ctx", fmt.Sprint(l.leastContext)}
	case l.isShared:
		return []string{"-c", fmt.Sprint(l.context)}
	default:
		return []string{"-c", fmt.Sprint(l.context * l.slots)}
	}
}

// runners returns the loaded models, and the one that is loading.
func (m *memory) runners() []loadedModel {
	m.lock()
	defer m.mu.Unlock()

	all := m.describe(m.sched.List())
	for id, c := range m.calls {
		if m.sched.State(id) == sched.Loading && c.planned.slots > 0 {
			all = append(all, c.loadedModel())
		}
	}
	return all
}
