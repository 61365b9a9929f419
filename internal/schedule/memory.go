package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// memory records whether an engine has a model loaded.
type memory struct {
	loaded *cluster.Loaded // according to the last View; nil if the model is not loaded
	size   int64           // bytes that the model takes when loaded
	usedAt time.Time       // last use by this gateway

	renewedAt        time.Time // when its expiry last changed, which shows that any client has used it
	pinned           bool      // the last View that showed it had it loaded with no expiry
	everLoaded       bool      // see noteLoaded
	defaultKeepAlive bool      // this gateway has loaded it, and no request has named a keep_alive since

	// The View shows loads and evictions late. When this gateway causes or hears of one, assumedLoaded overrides loaded until
	// assumedUntil. Otherwise the next request would load an evicted model again.
	assumedUntil  time.Time
	assumedLoaded bool
	loadingSince  time.Time // the zero time if the model is not being loaded
}

const (
	longestLoad = 24 * time.Hour      // longer than any load
	viewLag     = 5 * time.Second     // from the end of a load until the View shows it
	keptForever = 30 * 24 * time.Hour // a model that expires later than this counts as pinned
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
		p.assumedLoaded = p == a.stats
		p.assumedUntil = now.Add(longestLoad)
	}
	a.stats.loadingSince = now
	a.stats.noteLoaded()
}

// noteLoaded adds the model to the lists of those that may be in memory. The lists keep searches short: a large cluster has
// many combinations of engine and model, and most are never loaded.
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
	if a.refused { // the load goes on for the request that took the slot
		tookSlot := func(other *attempt) bool { return other != a && other.stats == a.stats && other.assumedModels == nil }
		if i := slices.IndexFunc(a.engine.running, tookSlot); i >= 0 {
			a.engine.running[i].assumedModels = a.assumedModels
			a.assumedModels = nil
		}
	}
	for _, p := range a.assumedModels {
		p.assumedUntil = now.Add(lag)
	}
	if a.assumedModels != nil {
		a.stats.loadingSince = time.Time{}
		a.assumedModels = nil
	}
}

// refreshView returns the current View. If it is new, refreshView learns which models were loaded and evicted.
func (s *Scheduler) refreshView(now time.Time) *cluster.View {
	v := s.deps.View()
	if v == s.view {
		return v
	}
	s.view = v
	s.showsGPU = false
	s.otherQueues = 0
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

// applyView takes the engine's loaded models from a new View. An eviction shows how much memory the engine has for models.
func (n *engineState) applyView(shown cluster.Target, now time.Time) {
	previous := map[*modelStats]*cluster.Loaded{} // the loaded models of the last View
	for _, p := range n.everLoaded {
		if p.loaded != nil {
			previous[p] = p.loaded
			p.loaded = nil
		}
	}

	n.followRestarts(shown, previous)

	var bytesNow int64
	for i := range shown.Loaded {
		loaded := &shown.Loaded[i]
		key := cluster.CanonicalModel(loaded.Name)
		p := n.statsOf(key)
		p.noteLoaded()
		p.loaded = loaded
		p.pinned = loaded.ExpiresAt.Sub(now) > keptForever
		p.defaultKeepAlive = p.defaultKeepAlive && p.pinned
		expiryChanged := previous[p] == nil || !previous[p].ExpiresAt.Equal(loaded.ExpiresAt)
		if expiryChanged {
			p.renewedAt = now
		}
		p.size = loaded.VRAM
		if p.size == 0 { // an Ollama without a GPU
			if m, listed := shown.Model(key); listed {
				p.size = memoryOf(m, loaded.ContextLength)
			}
		}
		hasDefaultOptions := p.runner == 0 && p.numCtx == 0
		if hasDefaultOptions {
			p.defaultCtx = loaded.ContextLength
		}
		bytesNow += p.size
	}

	var bytesBefore, bytesAdded int64 // of the models in the last View, and of those that were loaded since
	evicted := false
	for _, p := range n.everLoaded {
		old := previous[p]
		if old == nil {
			// While two models take turns, one that is still loading may already be assumed to be evicted again.
			if p.isLoaded(now) || !p.loadingSince.IsZero() {
				bytesAdded += p.size
			}
			continue
		}
		bytesBefore += p.size
		goneBeforeExpiry := p.loaded == nil && old.ExpiresAt.After(now)
		evicted = evicted || goneBeforeExpiry
		if !p.isLoaded(now) {
			p.runnerKnown = false
			p.runner = 0
			p.numCtx = 0
			p.defaultKeepAlive = false
			p.forgetPrompts()
		}
	}

	// If a load has evicted a model, the old and the new models did not fit together.
	together := bytesBefore + bytesAdded
	loadEvicted := evicted && bytesAdded > 0
	lowersLimit := n.memoryLimit == 0 || together <= n.memoryLimit
	if loadEvicted && lowersLimit {
		n.memoryLimit = together - 1
	}
	n.mostLoaded = max(n.mostLoaded, bytesNow)
	if n.memoryLimit > 0 {
		n.memoryLimit = max(n.memoryLimit, bytesNow)
	}
}

// memoryOf estimates the bytes that a model takes in memory. It returns 0 for a split model, which has an engine of its own
// and so evicts no other model.
func memoryOf(m cluster.Model, context int) int64 {
	if m.Spread != "" {
		return 0
	}
	const assumedContext = 4096 // tokens
	return cmp.Or(m.Footprint.Memory(cmp.Or(context, assumedContext)), m.Size)
}

// victims guesses which models the engine will evict to load another: the least recently used ones, until the rest fits. Only
// the engine decides, and it may also limit the number of models. sure is false until the node has once evicted a model.
func (n *engineState) victims(p *modelStats, machine *cluster.Machine, now time.Time) (victims []*modelStats, sure bool) {
	if p.isLoaded(now) { // the engine reloads the model with other options
		return []*modelStats{p}, true
	}
	// An Ollama loads a second model if it takes at most four fifths of the GPU's free memory.
	vram := machine.ForModels().Fast.Total
	byVRAM := max(n.mostLoaded, vram-p.size/4)
	limit := cmp.Or(n.memoryLimit, byVRAM)
	// The learned limit is the sum of two models that did not fit together, so it may exceed the VRAM.
	if vram > 0 {
		limit = min(limit, byVRAM)
	}

	free := limit - p.size
	var loaded []*modelStats
	for _, other := range n.everLoaded {
		willBeLoaded := other.busy > 0 && other != p // a request inside the engine will load it
		inMemory := other.isLoaded(now) || willBeLoaded
		if inMemory && other.size > 0 {
			loaded = append(loaded, other)
			free -= other.size
		}
	}
	slices.SortFunc(loaded, func(a, b *modelStats) int {
		idleFirst := cmp.Compare(min(a.busy, 1), min(b.busy, 1))
		return cmp.Or(idleFirst, a.usedAt.Compare(b.usedAt), cmp.Compare(a.name, b.name))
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
		const leastWait = 1e-3 // seconds; 0 would mean that no request for the variant has been counted
		round.waited = map[variant]float64{}
		round.variants = map[string]int{}
		for _, w := range q.waiters {
			v := variant{w.r.Key(), w.r.Runner, w.r.NumCtx}
			if round.waited[v] == 0 {
				round.variants[v.model]++
			}
			round.waited[v] += max(round.now.Sub(w.since).Seconds(), leastWait)
		}
	}
	return round.waited
}

// mustKeep reports whether a victim of the offer's load should stay loaded even while it is idle. isSpare says that another
// engine has the victim loaded too.
func (o *offer) mustKeep(victim *modelStats, isSpare bool, all *peers) bool {
	if o.grows { // the victim is the model itself, and its node carries the keep-alive over the reload
		return false
	}
	// A pin means nothing if the engine pins every model, as with OLLAMA_KEEP_ALIVE=-1. A second pinned model must confirm
	// that, unless a spare replica is in the way of a model that is loaded nowhere.
	isConfirmed := o.stats.pinned || (isSpare && all.loaded == 0)
	enginePinsAll := victim.defaultKeepAlive && isConfirmed && victim != o.stats
	pinnedByUser := victim.pinned && !enginePinsAll
	mayBePinned := victim.loaded == nil && all.loaded > 0 // no View shows it yet
	return pinnedByUser || mayBePinned || slices.Contains(o.Node.Preload, victim.name)
}

// spareShare is the most that evicting a spare replica costs, as a share of the cost of evicting the last loaded one. Without
// this discount, two models could take turns on the fastest engine for ever, while a third one stays loaded twice.
const spareShare = 0.6

// isLoadedElsewhere reports whether another serving engine has the same model loaded.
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
// After an eviction, that session would need a load and a full prefill, and would evict another session's model in turn.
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

// mayLoad decides whether the request may load its model on the offer's engine now, and adds to the offer what the load costs
// and repays. A request must not evict a model in use if its own model is loaded on another engine.
func (s *Scheduler) mayLoad(round *round, o *offer, r *cluster.Claim) bool {
	victims, sure := o.state.victims(o.stats, o.Machine(), round.now)
	if r.Purpose == cluster.ForHedge {
		return r.Idle && o.state.requests() == 0 && len(victims) == 0
	}
	o.victims = victims
	o.repaid = o.stats.worthNow(round.now)
	if o.awaitsFollowUp(round) {
		return false
	}
	if len(victims) == 0 {
		return true
	}

	waited, isQueued := round.waitedByVariant(&s.queue)[variant{r.Key(), r.Runner, r.NumCtx}]
	inUse, running := s.weighVictims(round, o, r, waited, isQueued)

	// If more models are requested than fit into memory, they take turns. Each stays for at least the time that a swap costs.
	const swapsUntilDue = 2
	isDue := waited > swapsUntilDue*(o.load+o.eviction)
	loadedElsewhere := round.peers.loaded > 0
	hasNoAlternative := len(round.able) <= 1
	switch {
	case r.Piece && loadedElsewhere:
		return false
	case r.Loads, r.Purpose == cluster.ForTakeover, !sure:
		return true
	case hasNoAlternative:
		// The eviction is a guess. If no other request waits, only the engine knows whether this one has to.
		isOverdue := waited > longestGuess.Seconds() && !round.othersWaitFor(victims, o.stats)
		return !running || isDue || isOverdue
	default:
		return !inUse || (isDue && !loadedElsewhere)
	}
}

// longestGuess is how long a request waits for running responses only because it may have to evict their model.
const longestGuess = 10 * time.Second

// othersWaitFor reports whether requests wait for one of the victims of a model's load, apart from those that need the load.
func (round *round) othersWaitFor(victims []*modelStats, loads *modelStats) bool {
	return slices.ContainsFunc(victims, func(victim *modelStats) bool {
		if victim == loads {
			return round.variants[victim.name] > 1
		}
		return round.variants[victim.name] > 0
	})
}

// weighVictims adds the cost of evicting the offer's victims to the offer. It reports whether any of them is in use, and
// whether any is even running a request. isQueued says that the queue has requests for the same variant as r, and waited is
// the sum of their waits in seconds.
func (s *Scheduler) weighVictims(round *round, o *offer, r *cluster.Claim, waited float64, isQueued bool) (inUse, running bool) {
	const (
		recentUseShare = 0.3 // of its load time, which is the least that evicting a model costs right after its use
		slowLoadFactor = 4   // a load is slow if it takes this many times as long as the response
		lingerLoads    = 2   // with slow loads, a model counts as just used for this many load times,
		maxLinger      = 4   // but for at most this many seconds
		loadsPerQueue  = 3   // load times that a request waits for each other gateway with a queue
	)
	// If loads are slow in a busy cluster, a model that was just used is kept for the requests that are on their way.
	keepsJustUsed := round.peers.busy > 0 && o.load > slowLoadFactor*(o.prefill+o.generation)
	for _, victim := range o.victims {
		reload := cmp.Or(victim.loadTime, o.load)
		worth := victim.worthNow(round.now)
		demand := s.model(victim.name).inDemand(round.now)
		maxCost := reload
		isSpare := s.isLoadedElsewhere(victim, round.now)
		if isSpare { // its requests need not wait for a load
			maxCost = spareShare * reload
		}
		costByDemand := demand * min(worth+reload/2, maxCost)
		costByRecency := fade(recentUseShare*reload, victim.usedAt, round.now, keepAlive)
		o.eviction += max(costByDemand, costByRecency)
		o.repaid -= demand * (worth + reload)

		queuedVariants := round.variants[victim.name]
		if isQueued && victim == o.stats { // the victim is this model with other options, so the request's own variant does not count
			queuedVariants--
		}
		idleFor := round.now.Sub(victim.usedAt)
		running = running || o.keepsRunning(victim, r)
		justUsed := keepsJustUsed && idleFor.Seconds() < min(lingerLoads*o.load, maxLinger)
		mayBeQueuedElsewhere := demand >= 1 && waited < loadsPerQueue*float64(s.otherQueues)*reload
		awaited := queuedVariants > 0 || mayBeQueuedElsewhere || s.isBetweenTurns(round, o, victim)
		isActive := running || justUsed || awaited
		inUse = inUse || isActive || o.mustKeep(victim, isSpare, &round.peers)

		usedByOthers := round.now.Sub(victim.renewedAt) < keepAlive && idleFor > keepAlive
		if inUse || victim.pinned || usedByOthers {
			o.disturbs = true
		}
	}
	o.repaid = max(o.repaid, 0)
	return inUse, running
}
