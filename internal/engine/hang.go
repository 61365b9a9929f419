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
	// hungOnGPUAfter is for programs that use a GPU. They sleep while it computes. A small GPU needs minutes for a part of a long prompt.
	hungOnGPUAfter = 10 * time.Minute
)

// errHangs: an Ollama answers, but the program with its model does not.
var errHangs = errors.New("the model's runner process hangs: it is idle although a request is waiting for it")

// runners remembers how much the programs that run the models have worked. An Ollama starts them, and answers its node even while they hang.
type runners struct {
	looked     time.Time
	used       float64       // seconds of processor time; NaN: not known
	stalledFor time.Duration // how long somebody has waited for them since they last worked. After some seconds, another machine may take over a response
}

// hang reports whether somebody has waited for so long while they did nothing. A slow program always uses the processor a little, also while it reads from
// a disk.
func (r *runners) hang(now time.Time, awaited bool, used float64, after time.Duration) bool {
	switch step := now.Sub(r.looked); {
	case used != r.used, step > 2*runnersEvery: // then this process stood still too
		r.used, r.stalledFor = used, 0
	case awaited:
		r.stalledFor += step
	}
	r.looked = now
	return r.stalledFor >= after
}

// lookAtRunners finds out whether the models' programs hang. It only knows those of a supervised engine.
func (e *Engine) lookAtRunners(ctx context.Context) {
	pid, now := e.pid.Load(), time.Now()
	if pid == 0 || now.Sub(e.runners.looked) < runnersEvery {
		return
	}
	awaited := e.awaited.Load() > 0 && e.awaited.Load() == e.busy.Load() // else a client reads slowly, or a machine elsewhere answers
	used, elsewhere := e.runners.used, 0.
	gpus := slices.ContainsFunc(e.Status().Loaded, func(l cluster.Loaded) bool { return l.VRAM > 0 })
	if e.deps.Elsewhere != nil {
		elsewhere, gpus = e.deps.Elsewhere()
	}
	if e.chunksRead.Swap(0) > 0 { // they write a response
		used = math.NaN()
	} else if awaited || e.Hangs() { // else nobody needs to know
		used = elsewhere + cpuTime(ctx, int32(pid)) // which looks at all processes
	}
	after := hungAfter
	if gpus {
		after = hungOnGPUAfter
	}
	e.hangs.Store(e.runners.hang(now, awaited, used, after))
}

// cpuTime returns how many seconds the programs that an Ollama has started for its models have used. NaN means that it is not known: the
// engine's command may be a script that starts the Ollama in a container, whose work does not show.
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
		if args, err := p.CmdlineSliceWithContext(ctx); err != nil || !slices.Contains(args, "--port") { // which an Ollama gives to each of them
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

// Hangs reports whether the engine answers its node, but the program that runs its model does nothing although somebody waits.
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
