package report

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/machine"
)

const hardwareTimeout = 5 * time.Second

// OfRunningNode returns this process's part of a report.
func OfRunningNode(ctx context.Context, dataDir string, meter *machine.Meter) api.Diagnostics {
	// Format 1 groups equal stacks, and leaves out the arguments of calls. Writing to a Builder never fails.
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)

	d := ofMachine(dataDir, func() machine.Recording { return meter.Record(ctx) })
	d.Goroutines = plaintext.Cut(stacks.String(), logfile.MaxRead)
	return d
}

// OfStoppedNode returns what this machine can tell without its node.
func OfStoppedNode(ctx context.Context, dataDir string) api.Diagnostics {
	// Assume that the engine is an Ollama, so that the memory limit of a running one is recorded.
	engine := cluster.Engine{Abilities: &cluster.Abilities{Stores: true}}
	deps := machine.Deps{
		System:         machine.ThisSystem(),
		DataDir:        dataDir,
		Engine:         func() machine.Engine { return machine.Engine{Engine: engine} },
		ModelsDiskFree: func(context.Context) int64 { return 0 },
	}
	return ofMachine(dataDir, func() machine.Recording { return machine.New(ctx, deps).Record(ctx) })
}

// ofMachine collects the log, the last crash and the hardware. It leaves out the hardware if record takes too long.
func ofMachine(dataDir string, record func() machine.Recording) api.Diagnostics {
	d := api.Diagnostics{Log: logfile.Recent(dataDir), Crash: logfile.LastCrash(dataDir)}

	// These names are collected so that they can be masked. One that is unknown needs no mask.
	d.Host, _ = os.Hostname()
	d.Account = cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), os.Getenv("USERNAME"))

	// The recording has its own goroutine, because a read from a hanging driver cannot be interrupted.
	recorded := make(chan machine.Recording, 1)
	go func() { recorded <- record() }()
	select {
	case r := <-recorded:
		// Our own types always marshal.
		d.Hardware, _ = json.Marshal(r)
	case <-time.After(hardwareTimeout):
	}
	return d
}
