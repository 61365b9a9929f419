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

// poll probes the engine until ctx ends.
func (e *Engine) poll(ctx context.Context) {
	pace := periodic.PaceOf(ctx)
	paced, steady := pace.NewTicker(probeInterval, idleProbeInterval), time.NewTicker(probeInterval)
	defer paced.Stop()
	defer steady.Stop()
	e.update(ctx, true)
	for ticks := 0; ; {
		tick := steady.C
		if e.slowsDown() && pace.Idle() {
			tick = paced.C
		}
		select {
		case <-ctx.Done():
			return
		case <-e.contexts.look:
			e.update(ctx, false)
			continue
		case <-tick:
			ticks++
		}
		switch {
		case tick == paced.C:
			e.update(ctx, ticks%idleFullProbeEvery == 0)
		case ticks%e.probeEvery() == 0:
			e.update(ctx, ticks%fullProbeEvery == 0)
		}
	}
}

// slowsDown reports whether an idle node probes the engine less often. That is only for engines that answer quickly, because a request
// waits for CatchUp.
func (e *Engine) slowsDown() bool {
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
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, e := range s.serving() {
		if e.slowsDown() {
			asking.Go(func() { e.Refresh(ctx) })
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
