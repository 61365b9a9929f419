package engine

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/shirou/gopsutil/v4/process"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	runnersEvery = 10 * time.Second
	hungAfter    = time.Minute
	// hungOnGPUAfter applies to runners that use a GPU. They use no CPU time while the GPU computes, and a small GPU can need minutes for
	// one batch of a long prompt.
	hungOnGPUAfter = 10 * time.Minute
)

// errHangs means that an Ollama responds to probes, but its runner process makes no progress.
var errHangs = errors.New("the model's runner process hangs: it is idle although a request is waiting for it")

// runners tracks the CPU time of the runner processes, which an Ollama starts to run its models. Probes cannot detect that a runner
// hangs, because the Ollama itself still responds.
type runners struct {
	looked     time.Time
	used       float64       // seconds of CPU time; NaN if unknown
	stalledFor time.Duration // how long requests have waited since the runners last worked; it adds up across requests that fail over
}

// hang records a measurement, and reports whether requests have waited for the duration after while the runners used no CPU time. A
// runner that is only slow always uses a little, even while it reads from a disk.
func (r *runners) hang(now time.Time, awaited bool, used float64, after time.Duration) bool {
	switch step := now.Sub(r.looked); {
	case used != r.used, step > 2*runnersEvery: // after such a gap, this process was suspended too
		r.used, r.stalledFor = used, 0
	case awaited:
		r.stalledFor += step
	}
	r.looked = now
	return r.stalledFor >= after
}

// lookAtRunners finds out whether the runner processes hang. It works only for a supervised engine.
func (e *Engine) lookAtRunners(ctx context.Context) {
	pid, now := e.pid.Load(), time.Now()
	if pid == 0 || now.Sub(e.runners.looked) < runnersEvery {
		return
	}
	awaited := e.awaited.Load() > 0 && e.awaited.Load() == e.busy.Load() // else a client reads slowly, or a model is remote
	used, elsewhere := e.runners.used, 0.
	gpus := slices.ContainsFunc(e.Status().Loaded, func(l cluster.Loaded) bool { return l.VRAM > 0 })
	if e.deps.Elsewhere != nil {
		elsewhere, gpus = e.deps.Elsewhere()
	}
	if e.chunksRead.Swap(0) > 0 { // they are generating a response
		used = math.NaN()
	} else if awaited || e.Hangs() { // the CPU time matters only then
		used = elsewhere + cpuTime(ctx, int32(pid)) // expensive: it scans all processes
	}
	after := hungAfter
	if gpus {
		after = hungOnGPUAfter
	}
	e.hangs.Store(e.runners.hang(now, awaited, used, after))
}

// cpuTime returns the CPU time of an Ollama's runner processes, in seconds. NaN means that it is not known: the
// engine's command may be a script that starts the Ollama in a container, whose processes are not visible.
func cpuTime(ctx context.Context, ollama int32) (used float64) {
	engine, err := process.NewProcessWithContext(ctx, ollama)
	if err != nil {
		return math.NaN() // it has ended
	}
	children, err := engine.ChildrenWithContext(ctx)
	if err != nil {
		return math.NaN()
	}
	for _, p := range children {
		if args, err := p.CmdlineSliceWithContext(ctx); err != nil || !slices.Contains(args, "--port") { // every runner has it
			continue
		}
		times, err := p.TimesWithContext(ctx)
		if err != nil || times.User+times.System == 0 { // macOS gives zeros instead of an error
			return math.NaN()
		}
		used += times.User + times.System
	}
	if used == 0 {
		return math.NaN() // there are none
	}
	return used
}

// Hangs reports whether the engine responds to probes, but its runner process is idle although a request is waiting for it.
func (e *Engine) Hangs() bool { return e.hangs.Load() }

// isRemoteModel reports whether an Ollama passes prompts for the model on to another server.
func (e *Engine) isRemoteModel(model string) bool {
	for _, m := range e.Status().Models {
		if m.RemoteHost() != "" && cluster.CanonicalModel(m.Name) == model {
			return true
		}
	}
	return cluster.CloudModel(model)
}
