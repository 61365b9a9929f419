package runner

import (
	"context"
	"net"
	"slices"

	"github.com/shirou/gopsutil/v4/process"
)

// Idle describes the runners of an Ollama at a moment at which none of them loads a model or processes a request.
type Idle struct {
	// Processes are the ids of the runners, sorted.
	Processes []int32
	// Tasks changes with each request that one of them processes.
	Tasks int
}

// FindIdle asks all runners of an Ollama whether they are idle. The query describes any one of them. It returns false if a runner
// works, and also if one cannot be seen or does not respond before ctx ends.
func FindIdle(ctx context.Context, w Query) (Idle, bool) {
	known, _, err := findProcess(ctx, w)
	if err != nil {
		return Idle{}, false
	}
	ollama := ollamaOf(ctx, known)
	if ollama == nil {
		return Idle{}, false
	}
	children, err := ollama.ChildrenWithContext(ctx)
	if err != nil {
		return Idle{}, false
	}

	var idle Idle
	for _, child := range children {
		args, err := child.CmdlineSliceWithContext(ctx)
		if err != nil {
			return Idle{}, false
		}
		given := settings{args: args}
		if given.port() == "" {
			continue // it is no runner
		}
		s := &Server{url: "http://" + net.JoinHostPort(given.host(), given.port()), transport: w.Transport}
		tasks, isIdle := s.idleAfter(ctx)
		if !isIdle {
			return Idle{}, false
		}
		idle.Processes = append(idle.Processes, child.Pid)
		idle.Tasks += tasks
	}
	slices.Sort(idle.Processes)
	return idle, len(idle.Processes) > 0
}

// Equal reports whether the same runners have processed nothing between two moments.
func (i Idle) Equal(other Idle) bool {
	return i.Tasks == other.Tasks && slices.Equal(i.Processes, other.Processes)
}

// HasLostRunner reports whether one of the runners has ended since.
func (i Idle) HasLostRunner(ctx context.Context) bool {
	return slices.ContainsFunc(i.Processes, func(pid int32) bool {
		runs, err := process.PidExistsWithContext(ctx, pid)
		return err == nil && !runs
	})
}

// ollamaOf returns the `ollama serve` that has started a runner, perhaps through wrappers, or nil.
func ollamaOf(ctx context.Context, p *process.Process) *process.Process {
	for range generations {
		parent, err := p.PpidWithContext(ctx)
		if err != nil {
			return nil
		}
		p = &process.Process{Pid: parent}
		args, _ := p.CmdlineSliceWithContext(ctx) // an unreadable command line matches nothing
		if slices.Contains(args, "serve") {
			return p
		}
	}
	return nil
}

// idleAfter reports whether all slots are idle, and returns a number that grows with each of their requests. A server that loads its
// model returns an error, and one that computes a batch responds only afterwards.
func (s *Server) idleAfter(ctx context.Context) (tasks int, isIdle bool) {
	slots, err := s.Slots(ctx)
	if err != nil || len(slots) == 0 {
		return 0, false
	}
	for _, slot := range slots {
		if slot.Busy {
			return 0, false
		}
		if slot.Task != nil {
			tasks += *slot.Task + 1
		}
	}
	return tasks, true
}
