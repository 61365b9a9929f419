package runner

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/shirou/gopsutil/v4/process"
)

// Commands are the command lines of runners.
type Commands [][]string

// Scan returns the command lines of the runners that this user can see. parent is the id of the engine's process. If it is 0, the
// runners of all engines on this machine are included.
func Scan(ctx context.Context, parent int) (commands Commands) {
	// The errors are ignored, because a process that cannot be read is like one that is hidden.
	pids, _ := process.PidsWithContext(ctx)
	anyModel := Query{Parent: parent}
	for _, pid := range pids {
		p := &process.Process{Pid: pid}
		args, _ := p.CmdlineSliceWithContext(ctx)
		if anyModel.matches(args) && anyModel.belongsToEngine(ctx, p) {
			commands = append(commands, args)
		}
	}
	return commands
}

// Slots returns how many requests an Ollama serves at once with a model's file, and whether any runner has that file. The number is 0
// if the command line does not tell it, or if several Ollamas run the file with different numbers.
func (c Commands) Slots(path string) (slots int, found bool) {
	for _, args := range c {
		// The arguments are joined, because Windows splits a path at its spaces.
		if !strings.Contains(strings.Join(args, " "), " --model "+path+" ") {
			continue
		}
		if found && requestSlots(args) != slots {
			return 0, true
		}
		slots = requestSlots(args)
		found = true
	}
	return slots, found
}

// requestSlots returns the number of requests that Ollama passes to a runner at once, or 0 if its command line does not tell that.
func requestSlots(args []string) int {
	// The slots of an embedding model take single texts, and those of a decision model single questions, rather than requests.
	if slices.Contains(args, "--embedding") || slices.Contains(args, "--kv-unified") {
		return 0
	}

	// A missing number is read as 0.
	slots, _ := strconv.Atoi(settings{args: args}.value("LLAMA_ARG_N_PARALLEL", "-np"))
	return slots
}
