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
	"github.com/ollamamax/ollamamax/internal/lib/logfile"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/machine"
)

const hardwareTimeout = 5 * time.Second

// OfRunningNode returns this process's part of a report.
func OfRunningNode(ctx context.Context, dataDir string, meter *machine.Meter) api.Diagnostics {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a Builder never fails; format 1 groups equal stacks, and has no arguments
	d := ofMachine(dataDir, func() machine.Recording { return meter.Record(ctx) })
	d.Goroutines = plaintext.Cut(stacks.String(), logfile.MaxRead)
	return d
}

// OfStoppedNode returns what this machine can tell without its node.
func OfStoppedNode(ctx context.Context, dataDir string) api.Diagnostics {
	engine := cluster.Engine{Abilities: &cluster.Abilities{Stores: true}} // so that the memory limit of a running Ollama is recorded
	deps := machine.Deps{
		System: machine.ThisSystem(), DataDir: dataDir,
		Engine:         func() machine.Engine { return machine.Engine{Engine: engine} },
		ModelsDiskFree: func(context.Context) int64 { return 0 },
	}
	return ofMachine(dataDir, func() machine.Recording { return machine.New(ctx, deps).Record(ctx) })
}

func ofMachine(dataDir string, record func() machine.Recording) api.Diagnostics {
	d := api.Diagnostics{Log: logfile.Recent(dataDir), Crash: logfile.LastCrash(dataDir)}
	d.Host, _ = os.Hostname() // a name that is unknown needs no mask
	d.Account = cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), os.Getenv("USERNAME"))
	recorded := make(chan machine.Recording, 1)
	go func() { recorded <- record() }() // a read from a hanging driver cannot be interrupted
	select {
	case r := <-recorded:
		d.Hardware, _ = json.Marshal(r) // our own types always marshal
	case <-time.After(hardwareTimeout):
	}
	return d
}
