package promptcache

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A request that waits inside Ollama takes the slot, or evicts the model, the moment the request before it ends. Nothing could be
// saved or restored in between. So a request that would wait there before or behind a long prompt waits here instead, in the same
// order.

// If no client has read from an engine for stalledFor, the waiting requests are let in, because its slot may be free by then.
const stalledFor = time.Second

// listLag is how long the engine's list of loaded models may take to show the effect of a request.
const listLag = 5 * time.Second

// line is the queue of the requests for one engine, including those that the engine is serving. Keeper.mu guards it.
type line struct {
	visits  []*visit           // in the order of their arrival
	last    string             // the model of the last request that the engine has finished
	leftAt  time.Time          // when the last request ended
	oneSlot map[string]bool    // models whose runner serves one request at a time
	rivals  map[[2]string]bool // models that have evicted each other, in both orders

	// loading is the model of a request that was let in while the engine had exactly one other model loaded, which is before.
	loading string
	before  cluster.Loaded

	interrupt context.CancelFunc // stops the background work on the idle engine; nil if there is none
}

// visit is a request inside an engine, or on its way there.
type visit struct {
	model    string
	long     bool // it has a long prompt, whose cache may be saved
	beside   bool // see EnterBeside
	inside   bool
	since    time.Time     // when it went in
	switches bool          // it evicts the model of the request before it
	admitted chan struct{} // closed when it is inside
}

// Enter must be called before each prompt for an engine of this node. It returns when the engine can start on the prompt, and has
// saved the KV caches that the prompt would overwrite. turn is nil for a short prompt. Call leave when the engine is done with the
// prompt.
func (k *Keeper) Enter(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func()) {
	return k.enter(ctx, engine, &visit{model: model}, turn)
}

// EnterBeside is like Enter, but the request queues only with those for other models. It is for a request that only loads its model
// and needs no slot, and for one after which the engine unloads the model unless another request is already inside.
func (k *Keeper) EnterBeside(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func()) {
	return k.enter(ctx, engine, &visit{model: model, beside: true}, turn)
}

func (k *Keeper) enter(ctx context.Context, engine string, v *visit, turn *cluster.Turn) (leave func()) {
	if !slices.Contains(k.place.Load().Engines, engine) {
		return func() {}
	}
	model := v.model
	v.long, v.admitted = turn != nil && k.maySave(engine, model), make(chan struct{})
	k.changeLine(engine, func(l *line) {
		l.visits = append(l.visits, v)
		if l.interrupt != nil {
			l.interrupt()
		}
	})
	leave = sync.OnceFunc(func() {
		loaded := k.loadedIn(engine)
		k.changeLine(engine, func(l *line) { l.remove(v, loaded) })
	})
	if !k.awaitAdmission(ctx, engine, v) {
		return leave
	}
	if v.switches || !isAmong(model, k.loadedIn(engine)) {
		k.MakeWay(ctx, engine, model, false)
	} else {
		k.displace(ctx, engine, model, turn)
	}
	return leave
}

// maySave reports whether the caches of a model are saved. Otherwise waiting here gains nothing.
func (k *Keeper) maySave(engine, model string) bool {
	t, there := k.deps.View().SelfNode().Target(engine)
	if !there {
		return false
	}
	s := k.modelCacheOf(t, model)
	k.mu.Lock()
	defer k.mu.Unlock()
	return s != nil && s.unable == nil
}

// awaitAdmission waits until the request is let in, or the engine has stalled. It returns false if ctx ends first.
func (k *Keeper) awaitAdmission(ctx context.Context, engine string, v *visit) bool {
	const looks = 10
	for stalls := 0; stalls < looks; {
		select {
		case <-v.admitted:
			return true
		case <-ctx.Done():
			return false
		case <-time.After(stalledFor / looks):
		}
		if stalls++; !k.deps.Stalled(engine) {
			stalls = 0
		}
	}
	k.changeLine(engine, func(l *line) { l.letIn(v, nil) })
	return true
}

// changeLine changes an engine's line, and then admits the requests that need not wait.
func (k *Keeper) changeLine(engine string, change func(*line)) {
	loaded := k.loadedIn(engine)
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.lineOf(engine)
	l.learnRivals(loaded)
	change(l)
	// As in Ollama, requests for the loaded model overtake the others, so they get the first pass. The last pass is needed because
	// letting in a request for another model may end their wait.
	for _, anyModel := range []bool{false, true, true} {
		for i, v := range l.visits {
			if (anyModel || v.model == l.last) && !v.inside && !l.holdsBack(i, loaded) {
				l.letIn(v, loaded)
			}
		}
	}
}

// lineOf returns the line of an engine. The caller holds mu.
func (k *Keeper) lineOf(engine string) *line {
	if k.lines[engine] == nil {
		k.lines[engine] = &line{oneSlot: map[string]bool{}, rivals: map[[2]string]bool{}}
	}
	return k.lines[engine]
}

// lookAtLines updates each line from the models that its engine has loaded.
func (k *Keeper) lookAtLines() {
	for _, engine := range k.place.Load().Engines {
		k.changeLine(engine, func(*line) {})
	}
}

func (k *Keeper) loadedIn(engine string) []cluster.Loaded {
	if t, there := k.deps.View().SelfNode().Target(engine); there {
		return t.Loaded
	}
	return nil
}

func isAmong(model string, loaded []cluster.Loaded) bool {
	return slices.ContainsFunc(loaded, func(l cluster.Loaded) bool { return cluster.CanonicalModel(l.Name) == model })
}

// holdsBack reports whether the request at an index must wait.
func (l *line) holdsBack(index int, loaded []cluster.Loaded) bool {
	v := l.visits[index]
	inUse := slices.ContainsFunc(l.visits, func(other *visit) bool { return other.inside && other.model == v.model })
	mayBeEvicted := slices.ContainsFunc(l.visits, func(other *visit) bool {
		return other.inside && other.model != v.model && !isAmong(other.model, loaded)
	})
	if inUse && mayBeEvicted { // the other model would be loaded in the gap between two requests, and cause one more load
		return false
	}
	for i, other := range l.visits {
		sameModel := other.model == v.model
		switch {
		case sameModel && (v.beside || other.beside):
		case !other.inside:
			if sameModel && i < index {
				return true
			}
		case !other.long && !v.long:
		case sameModel && l.oneSlot[v.model], l.rivals[[2]string{v.model, other.model}]:
			return true
		}
	}
	return false
}

func (l *line) letIn(v *visit, loaded []cluster.Loaded) {
	if v.inside {
		return
	}
	if len(loaded) == 1 && !isAmong(v.model, loaded) {
		l.loading, l.before = v.model, loaded[0]
	}
	v.inside, v.since, v.switches = true, time.Now(), l.rivals[[2]string{v.model, l.last}]
	close(v.admitted)
}

// remove ends a visit. If the engine has served a model without listing it, that model has evicted nothing: either it was not
// loaded, or it shares the runner of a listed model with the same weights.
func (l *line) remove(v *visit, loaded []cluster.Loaded) {
	l.visits, l.leftAt = slices.DeleteFunc(l.visits, func(other *visit) bool { return other == v }), time.Now()
	if !v.inside {
		return
	}
	l.last = v.model
	if l.loading == v.model {
		l.loading = ""
	}
	if time.Since(v.since) < listLag || isAmong(v.model, loaded) {
		return
	}
	for _, listed := range loaded {
		other := cluster.CanonicalModel(listed.Name)
		delete(l.rivals, [2]string{v.model, other})
		delete(l.rivals, [2]string{other, v.model})
	}
}

// learnRivals records two models as rivals if one has replaced the other before its expiry. It forgets that for models that are
// loaded together.
func (l *line) learnRivals(loaded []cluster.Loaded) {
	const most = 1024
	if l.loading != "" && isAmong(l.loading, loaded) {
		evicted := cluster.CanonicalModel(l.before.Name)
		if len(loaded) == 1 && time.Now().Before(l.before.ExpiresAt) && len(l.rivals) < most {
			l.rivals[[2]string{l.loading, evicted}], l.rivals[[2]string{evicted, l.loading}] = true, true
		}
		l.loading = ""
	}
	if len(l.rivals) == 0 {
		return
	}
	for _, a := range loaded {
		for _, b := range loaded {
			delete(l.rivals, [2]string{cluster.CanonicalModel(a.Name), cluster.CanonicalModel(b.Name)})
		}
	}
}
