package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// memory says whether a node has a model in its memory.
type memory struct {
	loaded *cluster.Loaded // according to the last View; nil if the model is not loaded
	size   int64           // bytes that the model takes when loaded
	usedAt time.Time       // last use by this gateway

	renewedAt        time.Time // when its expiry last changed, which shows anybody's use
	pinned           bool      // it was to stay loaded for ever when a View last showed it
	everLoaded       bool      // see noteLoaded
	defaultKeepAlive bool      // this gateway has loaded it, and no request has named a keep_alive since

	// The View shows loads and evictions late. For those that this gateway causes or hears of, assumedLoaded counts until
	// assumedUntil, and not loaded. Otherwise the next request would load an evicted model again.
	assumedUntil  time.Time
	assumedLoaded bool
	loadingSince  time.Time // the zero time if the model is not being loaded
}

const (
	longestLoad = 24 * time.Hour      // longer than any load
	viewLag     = 5 * time.Second     // from the end of a load until the View shows it
	keptForever = 30 * 24 * time.Hour // if a model expires later than this, somebody wants it to stay loaded
)

// isLoaded reports whether the model is in memory or being loaded.
func (m *memory) isLoaded(now time.Time) bool {
	if m.assumedUntil.After(now) {
		return m.assumedLoaded
	}
	return m.loaded != nil
}

// assumeLoad records that the request loads its model and evicts the offer's victims.
func (a *attempt) assumeLoad(now time.Time, o *offer) {
	a.assumedModels = append(o.victims, a.stats)
	for _, p := range a.assumedModels {
		p.assumedLoaded, p.assumedUntil = p == a.stats, now.Add(longestLoad)
	}
	a.stats.loadingSince = now
	a.stats.noteLoaded()
}

// noteLoaded adds a pair to the lists of those that may be in memory. A large cluster has many pairs, and most are never loaded.
func (p *modelStats) noteLoaded() {
	if p.everLoaded {
		return
	}
	n := p.engine
	p.everLoaded = true
	n.everLoaded = append(n.everLoaded, p)
	n.everLoadedOf[p.name] = append(n.everLoadedOf[p.name], p)
}

// endLoad records that the load is over. lag is the time until the View shows it.
func (a *attempt) endLoad(now time.Time, lag time.Duration) {
	overtook := func(other *attempt) bool { return other != a && other.stats == a.stats && other.assumedModels == nil }
	if a.refused && slices.ContainsFunc(a.engine.running, overtook) { // the load goes on for the request that took the slot
		heir := a.engine.running[slices.IndexFunc(a.engine.running, overtook)]
		heir.assumedModels, a.assumedModels = a.assumedModels, nil
	}
	for _, p := range a.assumedModels {
		p.assumedUntil = now.Add(lag)
	}
	if a.assumedModels != nil {
		a.stats.loadingSince, a.assumedModels = time.Time{}, nil
	}
}

// refreshView returns the current View. If it is new, refreshView learns which models were loaded and evicted.
func (s *Scheduler) refreshView(now time.Time) *cluster.View {
	v := s.deps.View()
	if v == s.view {
		return v
	}
	s.view, s.showsGPU, s.otherQueues = v, false, 0
	for _, n := range v.Nodes {
		if s.hasQueue(n) {
			s.otherQueues++
		}
		for t := range n.Targets() {
			s.showsGPU = s.showsGPU || showsGPU(t.Machine())
			if len(t.Loaded) > 0 || s.engines[t.ID()] != nil {
				s.engineState(t.ID()).applyView(t, now)
			}
		}
	}
	return v
}

func (n *engineState) applyView(shown cluster.Target, now time.Time) {
	was := map[*modelStats]*cluster.Loaded{} // the loaded models of the last View
	for _, p := range n.everLoaded {
		if p.loaded != nil {
			was[p], p.loaded = p.loaded, nil
		}
	}
	var before, after, added int64 // bytes of the models in the last View, in this one, and only in this one
	for i := range shown.Loaded {
		l := &shown.Loaded[i]
		key := cluster.CanonicalModel(l.Name)
		p := n.statsOf(key)
		p.noteLoaded()
		p.loaded, p.pinned = l, l.ExpiresAt.Sub(now) > keptForever
		p.defaultKeepAlive = p.defaultKeepAlive && p.pinned
		if was[p] == nil || !was[p].ExpiresAt.Equal(l.ExpiresAt) {
			p.renewedAt = now
		}
		if p.size = l.VRAM; p.size == 0 { // an Ollama without a GPU
			if m, listed := shown.Model(key); listed {
				p.size = memoryOf(m, l.ContextLength)
			}
		}
		if p.runner == 0 && p.numCtx == 0 {
			p.defaultCtx = l.ContextLength
		}
		after += p.size
	}
	evicted := false
	for _, p := range n.everLoaded {
		old := was[p]
		if old != nil {
			before += p.size
			evicted = evicted || p.loaded == nil && old.ExpiresAt.After(now)
		} else if p.isLoaded(now) || !p.loadingSince.IsZero() { // while two models take turns, it is already assumed to be gone again
			added += p.size
		}
		if old != nil && !p.isLoaded(now) {
			p.runnerKnown, p.runner, p.numCtx, p.defaultKeepAlive = false, 0, 0, false
			p.forgetPrompts()
		}
	}
	if evicted && added > 0 && (n.memoryLimit == 0 || before+added <= n.memoryLimit) {
		n.memoryLimit = before + added - 1
	}
	n.mostLoaded = max(n.mostLoaded, after)
	if n.memoryLimit > 0 {
		n.memoryLimit = max(n.memoryLimit, after)
	}
}

// memoryOf estimates the bytes that a model takes in memory. A model that several machines run together has an engine of its own, which evicts no other model.
func memoryOf(m cluster.Model, context int) int64 {
	if m.Spread != "" {
		return 0
	}
	return cmp.Or(m.Footprint.Memory(cmp.Or(context, 4096)), m.Size)
}

// victims guesses which models the engine will evict to load another: the least recently used ones, until the rest fits. Only
// the engine decides, and it may also limit the number of models. sure is false until the node has once evicted a model.
func (n *engineState) victims(p *modelStats, machine *cluster.Machine, now time.Time) (victims []*modelStats, sure bool) {
	if p.isLoaded(now) { // the engine reloads the model with other options
		return []*modelStats{p}, true
	}
	// An Ollama loads a second model if it takes at most four fifths of the GPU's free memory.
	free := cmp.Or(n.memoryLimit, max(n.mostLoaded, machine.ForModels().Fast.Total/5*4)) - p.size
	var loaded []*modelStats
	for _, other := range n.everLoaded {
		if (other.isLoaded(now) || other.busy > 0 && other != p) && other.size > 0 { // a request inside the engine will load it
			loaded = append(loaded, other)
			free -= other.size
		}
	}
	slices.SortFunc(loaded, func(a, b *modelStats) int {
		return cmp.Or(cmp.Compare(min(a.busy, 1), min(b.busy, 1)), a.usedAt.Compare(b.usedAt), cmp.Compare(a.name, b.name))
	})
	for _, other := range loaded {
		if free >= 0 {
			break
		}
		free += other.size
		victims = append(victims, other)
	}
	return victims, n.memoryLimit > 0
}

// variant is a model with the options that requests need. The engine must reload the model for another variant.
type variant struct {
	model  string
	runner uint64
	numCtx int
}

// waitedByVariant returns, for each variant, the sum of the seconds for which its requests have waited.
func (round *round) waitedByVariant(q *queue) map[variant]float64 {
	if round.waited == nil {
		round.waited, round.variants = map[variant]float64{}, map[string]int{}
		for _, w := range q.waiters {
			v := variant{w.r.Key(), w.r.Runner, w.r.NumCtx}
			if round.waited[v] == 0 {
				round.variants[v.model]++
			}
			round.waited[v] += max(round.now.Sub(w.since).Seconds(), 1e-3)
		}
	}
	return round.waited
}

// mustKeep reports whether a victim of the offer's load should stay loaded even while it is idle.
func (o *offer) mustKeep(v *modelStats, isSpare bool, all *peers) bool {
	if o.grows { // the victim is the model itself, and its node carries the keep-alive over the reload
		return false
	}
	// As with OLLAMA_KEEP_ALIVE=-1. A second model must confirm that, unless a spare copy is in the way of a first one.
	isConfirmed := o.stats.pinned || (isSpare && all.loaded == 0)
	pinsAll := v.defaultKeepAlive && isConfirmed && v != o.stats
	mayBePinned := v.loaded == nil && all.loaded > 0 // no View shows it yet
	return v.pinned && !pinsAll || mayBePinned || slices.Contains(o.Node.Preload, v.name)
}

// spareShare is what the eviction of a spare copy costs at most, as a share of that of the last copy. Without a difference, two models
// could take turns on the fastest engine for ever, while a third one stays loaded twice.
const spareShare = 0.6

// isLoadedElsewhere reports whether another engine has the pair's model in memory too.
func (s *Scheduler) isLoadedElsewhere(p *modelStats, now time.Time) bool {
	return slices.ContainsFunc(s.everLoadedOf[p.name], func(other *modelStats) bool {
		if other == p || !other.isLoaded(now) {
			return false
		}
		t, known := s.view.Target(other.engine.id)
		return known && t.Serves() && !t.IsFallback()
	})
}

// isBetweenTurns reports whether an idle victim expects the next turn of a session with short pauses, such as an agent's.
// After an eviction that session would need a load and its whole prompt again, and would evict another session's model for it.
func (s *Scheduler) isBetweenTurns(round *round, o *offer, v *modelStats) bool {
	// While requests run, keepsRunning decides, because a background job gives way.
	isIdle := v.busy == 0 && o.state.foreign == 0
	// In an idle cluster, a request for a model that is loaded nowhere probably comes from the session's own user.
	userChangesModel := !round.peers.working && round.peers.loaded == 0
	if userChangesModel || !isIdle || v == o.stats {
		return false
	}
	isPresent := func(c *conversation) bool { return s.conversations.presence(c, round.now) == 1 }
	return slices.ContainsFunc(v.home.residents, isPresent)
}

// mayLoad decides whether the request may load its model on a node now, and adds to the offer what the load costs and repays. It must
// not evict a model in use if another node has its own one loaded.
func (s *Scheduler) mayLoad(round *round, o *offer, r *cluster.Claim) bool {
	victims, sure := o.state.victims(o.stats, o.Machine(), round.now)
	if r.Purpose == cluster.ForHedge {
		return r.Idle && o.state.requests() == 0 && len(victims) == 0
	}
	o.victims, o.repaid = victims, o.stats.worthNow(round.now)
	if o.interruptsConversation(victims, round.now) {
		return false
	}
	if len(victims) == 0 {
		return true
	}
	waitedBy, own := round.waitedByVariant(&s.queue), variant{r.Key(), r.Runner, r.NumCtx}
	inUse, running := false, false
	// If loads dwarf the responses in a busy cluster, a model that was just used is kept for the requests that are on their way.
	batches := round.peers.busy > 0 && o.load > 4*(o.prefill+o.write)
	for _, v := range victims {
		load, worth, demand := cmp.Or(v.loadTime, o.load), v.worthNow(round.now), s.model(v.name).inDemand(round.now)
		most := load
		isSpare := s.isLoadedElsewhere(v, round.now)
		if isSpare { // its requests need not wait for a load
			most = spareShare * load
		}
		o.eviction += max(demand*min(worth+load/2, most), fade(0.3*load, v.usedAt, round.now, keepAlive))
		o.repaid -= demand * (worth + load)
		wanted := round.variants[v.name]
		if _, waits := waitedBy[own]; waits && v == o.stats { // the victim is this model with other options
			wanted--
		}
		running = running || o.keepsRunning(v, r)
		awaitedElsewhere := demand >= 1 && waitedBy[own] < 3*float64(s.otherQueues)*load // other gateways' queues may want it
		justUsed := batches && round.now.Sub(v.usedAt).Seconds() < min(2*o.load, 4)
		awaited := wanted > 0 || awaitedElsewhere || s.isBetweenTurns(round, o, v)
		inUse = inUse || running || justUsed || awaited || o.mustKeep(v, isSpare, &round.peers)
		usedByOthers := round.now.Sub(v.renewedAt) < keepAlive && round.now.Sub(v.usedAt) > keepAlive
		o.disturbs = o.disturbs || inUse || v.pinned || usedByOthers
	}
	o.repaid = max(o.repaid, 0)
	// If there are more wanted models than memory, they take turns. Each stays for at least the time that a change costs.
	switch loadedElsewhere, isDue := round.peers.loaded > 0, waitedBy[own] > 2*(o.load+o.eviction); {
	case r.Piece && loadedElsewhere:
		return false
	case r.Loads, r.Purpose == cluster.ForTakeover, !sure:
		return true
	case len(round.able) <= 1:
		return !running || isDue
	default:
		return !inUse || isDue && !loadedElsewhere
	}
}
