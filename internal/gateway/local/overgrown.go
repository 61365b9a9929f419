package local

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// overgrown returns nil unless a loaded model has spilled because of a window that this node has chosen. The caller holds the lock.
func (e *Engines) overgrown(t cluster.Target, l cluster.Loaded, now time.Time) *cluster.Overgrown {
	name := cluster.CanonicalModel(l.Name)
	held, _ := t.Model(name)
	runner := e.state.Status(keyIn(t, l), now)
	isGrown := runner.Grown > 0 && runner.Grown == l.ContextLength
	if !isGrown || !hasSpilled(t, l) || !hasLocalRunner(&held) {
		return nil
	}

	facts := e.factsOf(e.modelOf(held), t, held, now)
	fits := facts.FitsInstead(l, runner.ClientWindow)
	if fits == 0 {
		return nil
	}

	_, hasOwnMax := e.config.Models[name]
	return &cluster.Overgrown{Fits: fits, HasOwnMax: hasOwnMax}
}
