package engine

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// An idle node probes rarely, because an Ollama logs every request.
const (
	idleProbeInterval  = 20 * time.Second
	idleFullProbeEvery = 3 // probes
)

// poll probes the engine until ctx ends. Most probes ask only for the loaded models, and a full probe asks for everything.
func (e *Engine) poll(ctx context.Context) {
	// The pace says whether the node is idle. Its ticker slows down to idleProbeInterval for that time.
	pace := periodic.PaceOf(ctx)
	idleTicker := pace.NewTicker(probeInterval, idleProbeInterval)
	defer idleTicker.Stop()
	activeTicker := time.NewTicker(probeInterval)
	defer activeTicker.Stop()

	e.update(ctx, true)
	ticks := 0
	for {
		isIdle := e.mayProbeRarely() && pace.Idle()
		tick := activeTicker.C
		if isIdle {
			tick = idleTicker.C
		}

		select {
		case <-ctx.Done():
			return
		case <-e.contexts.probeRequests:
			e.update(ctx, false)
			continue
		case <-tick:
			ticks++
		}

		if isIdle {
			full := ticks%idleFullProbeEvery == 0 && e.needsList()
			e.update(ctx, full)
		} else if ticks%e.probeEvery() == 0 {
			full := ticks%fullProbeEvery == 0 && e.needsList()
			e.update(ctx, full)
		}
	}
}

// needsList reports whether the engine's models may have changed, and can be listed without failing a user's command.
func (e *Engine) needsList() bool { return e.deps.Manifests.NeedsReading(*e.listedAt.Load()) }

// mayProbeRarely reports whether an idle node may probe the engine less often. The first request after an idle period waits for CatchUp,
// so this is only for engines that respond quickly.
func (e *Engine) mayProbeRarely() bool {
	return e.Status().Engine.Condition == cluster.EngineReady && !e.onInternet.Load()
}

// serving returns the main engine, and the others that are not removed.
func (s *Set) serving() []*Engine {
	all := []*Engine{s.main}
	for _, m := range s.members.Load().serving {
		all = append(all, m.Engine)
	}
	return all
}

// CatchUp updates the status of the engines after an idle period.
func (s *Set) CatchUp(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	for _, e := range s.serving() {
		if e.mayProbeRarely() {
			probes.Go(func() { e.Refresh(ctx) })
		}
	}
}

// AnyLoaded reports whether a running engine has a model loaded. Hosted services do not count.
func (s *Set) AnyLoaded() bool {
	return slices.ContainsFunc(s.serving(), func(e *Engine) bool {
		status := e.Status()
		return len(status.Loaded) > 0 && status.Engine.Condition != cluster.EngineDown && !e.onInternet.Load()
	})
}
