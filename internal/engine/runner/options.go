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

// Options are those of a runner's options that the node needs. 0 and "" mean that the command line does not tell.
type Options struct {
	Slots       int
	SharedCache bool // the slots share one KV cache
	Batch       int
	KVCacheType string
}

// Options returns the options with which an Ollama runs a model's file, and whether any runner has that file. They are unknown if several
// Ollamas run the file with different options. digest is the model's.
func (c Commands) Options(path, digest string) (options Options, found bool) {
	for _, args := range c {
		// The arguments are joined, because Windows splits a path at its spaces.
		line := strings.Join(args, " ")
		if !strings.Contains(line, " --model "+path+" ") && !namesShards(line, path, digest) {
			continue
		}
		if found && optionsOf(args) != options {
			return Options{}, true
		}
		options = optionsOf(args)
		found = true
	}
	return options, found
}

func optionsOf(args []string) Options {
	// A missing number is read as 0.
	s := settings{args: args}
	slots, _ := strconv.Atoi(s.value("LLAMA_ARG_N_PARALLEL", "-np"))
	batch, _ := strconv.Atoi(s.value("LLAMA_ARG_UBATCH", "-ub"))

	return Options{
		Slots:       slots,
		SharedCache: slices.Contains(args, "--kv-unified"),
		Batch:       batch,
		KVCacheType: s.value("LLAMA_ARG_CACHE_TYPE_K", "--cache-type-k"),
	}
}
