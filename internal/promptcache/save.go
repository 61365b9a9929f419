package promptcache

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// A runner does nothing else while it saves, and cannot be interrupted. So a save never begins if it would take longer than the
// prefill that it is expected to avoid. If it takes more than a small part of that, it waits until a new request has become
// unlikely.

const (
	// settle is the least time that an engine must have been idle before a save. A request that is queued elsewhere arrives within
	// it.
	settle = 100 * time.Millisecond
	// A save that takes at most the share cheap of its gain does not wait for a longer pause.
	cheap = 0.1
	// If a waiting request would destroy the cache, it is saved first only if the gain is gainBeforeLoss times the cost.
	gainBeforeLoss = 2
	// Before a save that is not cheap, the engine must have been idle for idleTimes as long as the save takes.
	idleTimes = 4
	// Up to sparingWait is added to that as the daily limit is used up. It is shorter than Ollama's default keep-alive.
	sparingWait = 2 * time.Minute
	// leastGain is the least gain in seconds that is worth a write. With standby copies, smaller gains are saved too.
	leastGain = 1.0
	// followFor is how long a turn waits for an idle engine.
	followFor = 10 * time.Minute
	// workTimeout bounds the work of a runner on a slot.
	workTimeout = 10 * time.Minute
	// guessWriting is the bytes a second of a save, until one is measured.
	guessWriting = 500e6
)

// worth is how long a save is expected to take, and how much prefill time it is expected to avoid, in seconds.
type worth struct {
	cost, gain float64
	size       int64
}

// worthOf estimates the cost and the gain of saving a turn. Tokens that are already in a file gain nothing.
func (k *Keeper) worthOf(s *modelCache, t *cachedTurn) worth {
	perToken, files, writing := k.secondsPerToken(s, 0), k.store.all(), k.rateOf(writingRate, guessWriting)
	k.mu.Lock()
	defer k.mu.Unlock()
	tokens := t.tokens
	if f := t.best(files, s.origin, s.binding); f != nil {
		tokens -= t.tokensIn(f)
	}
	size := float64(t.tokens) * s.perToken
	return worth{cost: size / writing, gain: s.chance(t) * float64(tokens) * perToken, size: int64(size)}
}

// idleNeeded returns how long the engine must have been idle before a save. pays is false if the save is not worth its time.
func (w worth) idleNeeded(standby bool) (idle time.Duration, pays bool) {
	switch {
	case standby && w.cost <= w.gain:
		return 0, true
	case w.gain < leastGain, 2*w.cost > w.gain:
		return 0, false
	case w.cost > cheap*w.gain:
		return duration(idleTimes * w.cost), true
	}
	return 0, true
}

// saveWhenIdle waits until a turn should be saved, or until it is clear that it will not be.
func (k *Keeper) saveWhenIdle(ctx context.Context, s *modelCache, t *cachedTurn) {
	idleSince, step := time.Now(), settle
	for k.isUnsaved(t) && periodic.Sleep(ctx, step) && time.Since(t.endedAt) < followFor {
		w, used := k.worthOf(s, t), k.store.usedToday()
		idle, pays := w.idleNeeded(k.config.Load().Standby)
		idle += duration(used * used * sparingWait.Seconds())
		switch {
		case !pays && time.Since(t.endedAt) > askTimeout: // until then, another node may report the prefill speed
			return
		case k.deps.Busy(s.engine) > 0:
			idleSince = time.Now()
		case pays && time.Since(idleSince) >= max(idle, settle):
			k.save(ctx, s, t, w)
		}
		step = min(max(time.Since(t.endedAt)/4, settle), time.Second)
	}
}

func (k *Keeper) isUnsaved(t *cachedTurn) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return t.unsaved
}

// MakeWay must be called before a request that loads or unloads a model in an engine of this node. It saves the conversations that
// could be lost, if a save takes at most half of the time that it is expected to gain. It also waits for any restore for which a
// model has just been loaded.
func (k *Keeper) MakeWay(ctx context.Context, engine, model string, unloads bool) {
	mayGo := func(s *modelCache) bool {
		return s.engine == engine && (cluster.CanonicalModel(s.model.Name) == model) == unloads
	}
	awaitsPrompt := func(s *modelCache) bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return mayGo(s) && s.arriving > 0
	}
	for slices.ContainsFunc(k.allModelCaches(), awaitsPrompt) && periodic.Sleep(ctx, lookEvery) {
	}
	k.saveNow(ctx, gainBeforeLoss, mayGo)
}

// displace saves the conversations whose slot a prompt for a loaded model may take, if that is worth the prompt's wait. turn is nil
// for a short prompt.
func (k *Keeper) displace(ctx context.Context, engine, model string, turn *cluster.Turn) {
	var at *modelCache
	k.mu.Lock()
	for _, s := range k.modelCaches {
		hasUnsaved := s.ending > 0 || slices.ContainsFunc(s.held, func(t *cachedTurn) bool { return t.unsaved })
		if hasUnsaved && s.engine == engine && cluster.CanonicalModel(s.model.Name) == model {
			at = s
		}
	}
	k.mu.Unlock()
	if at == nil || k.deps.Busy(engine) > 0 {
		return
	}
	var a asked // a short prompt has nothing in common with any
	if turn != nil {
		a = askedOf(turn)
	}
	for _, t := range k.unsavedOf(ctx, at) {
		continues := a.continues(t.prompt)
		switch {
		case continues && a.reaches(t.prompt): // it is the next turn
		case !continues && a.overwrites(t.prompt):
			k.saveIfWorth(ctx, at, t, gainBeforeLoss)
		default: // the runner keeps most of the conversation, in the slot or in its RAM
			k.saveIfWorth(ctx, at, t, 1/cheap)
		}
	}
}

// SaveAll saves the conversations of all idle engines, before these stop.
func (k *Keeper) SaveAll(ctx context.Context) {
	k.saveNow(ctx, 1, func(*modelCache) bool { return true })
}

// saveNow saves the turns of the selected models whose gain is at least times their cost. If ctx ends, it returns early, but a
// running save continues.
func (k *Keeper) saveNow(ctx context.Context, times float64, which func(*modelCache) bool) {
	for _, s := range k.allModelCaches() {
		if !which(s) {
			continue
		}
		for _, t := range k.unsavedOf(ctx, s) {
			k.saveIfWorth(ctx, s, t, times)
		}
	}
}

// saveIfWorth is saveNow for one turn.
func (k *Keeper) saveIfWorth(ctx context.Context, s *modelCache, t *cachedTurn, times float64) {
	w := k.worthOf(s, t)
	if w.gain < leastGain || times*w.cost > w.gain || k.deps.Busy(s.engine) > 0 {
		return
	}
	saving, done := context.WithTimeout(ctx, duration(w.gain))
	defer done()
	if k.spawn(func(life context.Context) { defer done(); k.save(life, s, t, w) }) {
		<-saving.Done()
	}
}

// unsavedOf returns the turns that could be saved. It gives a response that has just ended a moment to be noted.
func (k *Keeper) unsavedOf(ctx context.Context, s *modelCache) []*cachedTurn {
	const moment, step = time.Second, 5 * time.Millisecond
	for began := time.Now(); ; {
		k.mu.Lock()
		ending, unsaved := s.ending, slices.DeleteFunc(slices.Clone(s.held), func(t *cachedTurn) bool { return !t.unsaved })
		k.mu.Unlock()
		if ending == 0 || time.Since(began) >= moment || !periodic.Sleep(ctx, step) {
			return unsaved
		}
	}
}
