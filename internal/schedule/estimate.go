package schedule

import (
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// riskCosts is how much longer a response may take elsewhere to avoid a machine that will surely fail soon.
const riskCosts = 0.1

// guessBandwidth is assumed for a far link that nobody has measured, in bytes a second: the upload of an ordinary home.
const guessBandwidth = 2.5e6

// round is one decision: which waiting requests go where now. All its estimates use the same View and time.
type round struct {
	view      *cluster.View
	now       time.Time
	heldSlots map[*modelStats]int // slots for requests that wait for this node although another one is free
	waited    map[variant]float64 // see waitedByVariant
	variants  map[string]int      // number of variants of each model that waiting requests need
	able      []offer             // for the last request: the nodes that can serve it
	sleepers  []cluster.Replica   // for the last request: on silent nodes that could serve it if they woke
	supposed  *conversation       // of the request that Explain was asked about
	standsFor int                 // number of waiting requests for which the current one stands
	peers     peers               // of able
	recheckIn time.Duration       // time until the next round, if nothing happens before
}

func (s *Scheduler) newRound(now time.Time) *round { return &round{view: s.refreshView(now), now: now} }

// holdSlot keeps a slot for a request that waits for it.
func (round *round) holdSlot(p *modelStats) {
	if round.heldSlots == nil {
		round.heldSlots = map[*modelStats]int{}
	}
	round.heldSlots[p] += max(round.standsFor, 1)
}

// offer estimates how an engine would serve a request. Times are in seconds.
type offer struct {
	cluster.Target
	model      cluster.Model
	state      *engineState // nil if no node holds the model; then the other fields do not matter
	stats      *modelStats
	rank       int           // a lower rank is used only if no node has a higher one
	ejectedFor time.Duration // how long the circuit breaker stays open
	window     window        // the context that the request would have

	warm    bool // the model is loaded with the options that the request needs
	grows   bool // it would be warm, but its node will reload it with a larger window
	free    bool // the node has a free slot
	trial   bool // the request may be sent as a trial; see slots.go
	crowded bool // the engine would refuse the request; see crowded.go
	yields  bool // the request stands back for higher priorities; see pause.go
	busy    int
	limit   int

	synthetic bool // for a speed probe

	// See invest.go.
	repaid   float64 // seconds that the load should save the next requests, less what its victims lose
	disturbs bool    // one of the victims is in use or pinned
	invests  string  // why it is taken although another offer is quicker

	// The parts of total.
	wait     float64 // for a slot
	load     float64 // loading the model
	eviction float64 // the time that other requests lose because their models are evicted
	blocked  float64 // waiting until they may be evicted; 0 if they may be now
	prefill  float64 // reading the prompt
	write    float64 // writing the response
	network  float64 // the way to a far node and back
	penalty  float64 // for a node that may be dead, or whose owner uses its engine directly

	victims        []*modelStats  // the models that the load evicts
	cachedBytes    int            // of the prompt
	restores       *cluster.Saved // nil if the engine would read all that it has not cached
	promptTokens   int
	responseTokens float64
	idlePrefill    float64 // prefill on an otherwise idle node
	onCPU          float64 // see cpuShare
	speed          speed
	stay
}

// total is the expected time until the response is complete.
func (o *offer) total() float64 {
	return o.wait + o.load + o.eviction + o.blocked + o.prefill + o.write + o.network + o.penalty
}

// offers returns an offer from each node that can serve the request now. later says that another node may be able to
// soon. The offers are valid until the next call.
func (s *Scheduler) offers(round *round, r *cluster.Claim, tried []cluster.EngineID) (_ []offer, later bool) {
	v, all := round.view, s.offerBuffer[:0]
	defer func() { s.offerBuffer = all[:0] }()
	round.sleepers, round.able = round.sleepers[:0], nil
	if cloud := inCloud(v, r); cloud || len(v.Holders(r.Key())) == 0 {
		if t, found := engineFor(v, r, tried, cloud); found {
			all = append(all, offer{Target: t, free: true})
		}
		return all, false
	}
	all, later = s.holderOffers(all, round, r, tried)
	fit := s.roomiest(round, bestRank(all), r)
	if !r.Infers && !r.Loads {
		return fit, later
	}
	round.able, round.peers = fit, peersOf(fit)
	for i := range fit {
		s.estimate(round, &fit[i], r)
	}
	if len(fit) > 1 && round.peers.busy == 0 && !s.needsHome(s.conversationOf(round, r), round.now) {
		amortizePrefix(fit, r)
	}
	round.able = withoutYielding(fit, round.now)
	return round.able, later || len(round.able) < len(fit)
}

// estimate computes the times of an offer.
func (s *Scheduler) estimate(round *round, o *offer, r *cluster.Claim) {
	p, m := o.stats, s.model(r.Key())
	if s.showsGPU {
		o.onCPU = o.cpuShare()
		p.followOffload(o.onCPU, round.now)
	}
	o.speed = o.expectedSpeed(m, &round.peers, s.loadsInBackground(r), round.now)
	if s.showsGPU {
		o.expectSpill(m.neededWindow(o, r))
	}
	gap, prefill, c := o.speed.gap, o.speed.prefill, s.conversationOf(round, r)
	o.responseTokens = m.expectedTokens(r)
	bytesPerToken := cmp.Or(m.bytesPerToken, guessBytes)
	o.promptTokens = int(float64(r.PromptBytes) / bytesPerToken)
	if s.settings.Load().Affinity && o.warm {
		o.cachedBytes = p.cachedBytes(r, max(o.Slots.Total, o.model.Slots, p.limit, minKeptPrompts))
		if c != nil {
			o.findCached(c, round.now)
		}
	}
	fresh := float64(max(r.PromptBytes-o.cachedBytes, 0)) / bytesPerToken
	// The requests ahead are probably like this one.
	earlier := work{read: fresh, written: cmp.Or(m.responseTokens, o.responseTokens)}
	delay := p.delay.expected(round.now)
	o.yields = s.queue.yields(r, o.state, round.now)
	slowdown := o.findSlot(round, r, earlier.at(o.speed)+delay)
	o.idlePrefill = fresh * prefill
	o.takeSaved(r, prefill/bytesPerToken)
	o.prefill = o.idlePrefill * slowdown
	o.write = o.responseTokens * gap * slowdown
	o.penalty += delay + riskCosts*o.Node.Risk*(o.prefill+o.write)
	load := s.expectedLoad(p, &round.peers, o.model.Size)
	o.network = s.networkTime(o.Node.ID, r)
	if c != nil {
		s.estimateStay(round, o, c, pace{read: prefill / bytesPerToken, response: o.responseTokens * gap, slots: o.limit})
	}
	if o.warm {
		if !p.loadingSince.IsZero() {
			o.load = max(0, load-round.now.Sub(p.loadingSince).Seconds())
		}
		return
	}
	if p.size == 0 {
		p.size = memoryOf(o.model, r.NumCtx)
	}
	o.load = load
	if !s.mayLoad(round, o, r) { // the longer its victims have been in use, the longer they will be
		o.blocked, o.free, o.trial = o.load+o.eviction+2*round.now.Sub(cmp.Or(r.Queued, round.now)).Seconds(), false, false
	}
}

// expectedTokens returns the probable length of the response to a request.
func (m *model) expectedTokens(r *cluster.Claim) float64 {
	tokens := cmp.Or(m.responseTokens, guessOutput)
	if r.MaxTokens > 0 {
		return min(tokens, float64(r.MaxTokens))
	}
	return tokens
}

// networkTime returns the seconds that the link to a node adds to a response. On the local network it is 0, so that noise decides nothing.
func (s *Scheduler) networkTime(id cluster.NodeID, r *cluster.Claim) float64 {
	link := s.deps.Link(id)
	if !link.Far {
		return 0
	}
	trips, bytes := 1.0, float64(r.PromptBytes+r.ImageBytes)
	if link.Loss != nil { // if any packet is lost, it takes one more round trip
		const packet = 1400 // bytes
		trips += min(1, *link.Loss*(1+bytes/packet))
	}
	return trips*link.RoundTrip.Seconds() + bytes/cmp.Or(link.Bandwidth, guessBandwidth)
}

// findSlot decides whether the node has a free slot, or how long the request would wait for one. answer is the time of a mean
// answer on an otherwise idle node. findSlot returns how many times as long as there the request would take; see speeds.go.
func (o *offer) findSlot(round *round, r *cluster.Claim, response float64) (slowdown float64) {
	p, n := o.stats, o.state
	o.limit, o.busy = p.slots(round.now), p.busy+n.foreign // foreign requests may be for other models, but nobody reports that
	if p.reported {
		o.busy = p.busy + p.others
	}
	p.told = o.model.Slots
	told := o.Slots.Total > 0 || p.told > 0
	if o.Slots.Total > 0 { // all models share them
		o.limit, o.busy = o.Slots.Total, n.requests()
	} else if told {
		o.limit = p.told
	}
	accepts := p.accepts(round.now)
	o.crowded = p.busy >= accepts
	if o.crowded {
		round.recheckIn = min(round.recheckIn, p.relaxEvery)
	}
	o.limit = min(o.limit, max(accepts, 1))
	busy := o.busy + round.heldSlots[p]
	o.free = busy < o.limit && !o.crowded && !o.awaitsHeartbeat(round)
	if o.free {
		return n.slowdown(float64(n.requests() + 1))
	}
	slowdown = n.slowdown(float64(n.requests()))
	if gained := o.slotsByPausing(r); gained > 0 && busy-gained < o.limit && !o.crowded {
		o.free, o.wait = true, pausePenalty
		return slowdown
	}
	o.wait = response * slowdown * float64(max(busy-o.limit, 0)+1) / float64(o.limit)
	if p.busy+n.foreign > 0 { // a response that has taken long will probably go on for as long again
		o.wait = max(o.wait, min(round.now.Sub(p.usedAt), round.now.Sub(n.foreignSince)).Seconds())
	}
	if o.crowded || o.yields {
		return slowdown
	}
	// Each gateway may always have one request on a node, because the engine's own queue is fair between gateways.
	// Heartbeats can be a second old. If the node is still full, it refuses the request, and reports its next free slot.
	o.free = len(n.running) == 0 && round.heldSlots[p] == 0 && (!p.full || round.now.Sub(r.Since) >= refusableFor)
	// A request that unloads its model waits inside the engine. Otherwise the next request would have to load the model again.
	o.free = o.free || r.Unloads && busy == o.limit
	o.trial = !o.free && !told && o.busy >= o.limit && o.busy < p.maxInFlight() && n.mayTrial(p, round.now)
	return slowdown
}

// backlog returns the seconds by which a request that waits for this engine delays those behind it. That goes on until the engine has a
// slot to spare again, which takes the longer, the longer it has had none.
func (o *offer) backlog(now time.Time) float64 {
	return o.blocked + min(max(now.Sub(o.stats.sparedAt).Seconds()/2, o.wait), 8*o.wait)
}
