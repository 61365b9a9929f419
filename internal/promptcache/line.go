package promptcache

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A request that waits inside an Ollama takes the slot, or evicts the model, at the moment when the one before it ends. Nothing could be
// saved or restored in between. So a request that would wait there before or behind a long prompt waits here instead, in the same order.

// stalledFor is how long no client may have read from an engine before the waiting requests go in. Its slot may be free by then.
const stalledFor = time.Second

// listLag is how long after a request has gone in the engine's list of loaded models may still be older than that.
const listLag = 5 * time.Second

// line has the requests for one engine. Keeper.mu guards it.
type line struct {
	visits  []*visit           // in the order of their arrival
	last    string             // the model of the last request that the engine has finished
	leftAt  time.Time          // when the last request ended
	oneSlot map[string]bool    // models whose runner serves one request at a time
	rivals  map[[2]string]bool // models that have evicted each other, in both orders

	// loading is the model of a request that went in while the engine had only the model before.
	loading string
	before  cluster.Loaded

	interrupt context.CancelFunc // ends the work that is done while the engine is idle; nil if there is none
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

// Enter comes before each prompt for an engine of this node. It returns when the engine can begin with it, and has saved what the
// prompt would displace. turn is nil for a short prompt. Call leave when the engine is done with it.
func (k *Keeper) Enter(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func()) {
	return k.enter(ctx, engine, &visit{model: model}, turn)
}

// EnterBeside is Enter for a request that waits only for other models, and that only other models wait for. That is one which just
// loads its model and needs no slot, or one after which the engine unloads the model unless it has a further request.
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

// awaitAdmission returns false if ctx ends first.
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
	// In an Ollama too, requests for the loaded model overtake the others. A request for another model may end their wait.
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

// lookAtLines follows the models that the engines have loaded.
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

// remove ends a visit. A model that the engine has served without listing it has evicted nothing: it has not been loaded, or
// shares the runner of a listed model with the same weights.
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

// learnRivals notes that a model has replaced the only other one before its expiry, and forgets that of models that are loaded together.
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
