package gateway

import (
	"math"
	"slices"
	"sort"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

const (
	// textWeight is the fixed cost of a text, in bytes. The weight of some texts is their length plus this much for each.
	textWeight = 256
	// maxPieceTexts bounds the size of a piece's response.
	maxPieceTexts = 1024
	// loadWorth is how long the rest of a batch must take before a further engine loads the model for it, in seconds.
	loadWorth = 1.0
	// twinGain is the time in seconds that a second engine must be expected to save before it also gets a running piece.
	twinGain = 0.05
)

// span is the texts of a batch in the index range [from, to).
type span struct {
	from, to int
	errors   failover.Errors
	losses   int // how often they have failed for another reason than a server error
}

func (b *batch) weight(s span) float64 {
	return float64(b.texts.Bytes(s.from, s.to) + textWeight*(s.to-s.from))
}

// removePending removes texts that were taken from the beginning of the next pending span.
func (b *batch) removePending(taken span) {
	last := len(b.pending) - 1
	b.pending[last].from = taken.to
	if taken.to == b.pending[last].to {
		b.pending = b.pending[:last]
	}
}

// plan is a snapshot of a batch of embeddings and its engines. It decides which texts an engine gets as its next piece, so that all
// engines finish together.
type plan struct {
	*batch
	engines   []batchEngine // all that could ever take a piece
	remaining float64       // weight of the texts that have yet to be sent
	rate      float64       // total weight per second of the engines that have the model loaded and a known pace
	unknown   int           // number of engines that have the model loaded and an unknown pace
}

// batchEngine is an engine that can take pieces of the batch.
type batchEngine struct {
	id     cluster.EngineID
	holder cluster.Replica
	pace   pace
	loaded bool
	busy   bool // with a piece of this batch
}

func (b *batch) plan() plan {
	p := plan{batch: b}
	for _, s := range b.pending {
		p.remaining += b.weight(s)
	}

	v := b.g.deps.View()
	failed := b.inBackoff()
	meant := v.Meaning(&b.claim.Request)
	for _, holder := range v.Holders(b.req.Key()) {
		id := holder.ID()
		// An engine takes part only if its version of the model shares the load with the version that the request means.
		if !holder.Serves() || meant.Fit(holder, &b.claim.Request) != cluster.Shares || slices.Contains(failed, id) {
			continue
		}

		e := batchEngine{id: id, holder: holder, pace: b.g.paces.of(b.paceKey(id)), busy: b.runsOn(id)}
		e.loaded = holder.Loaded != nil || e.busy || b.embedded[id] > 0
		switch {
		case e.loaded && e.pace.known():
			p.rate += e.pace.rate()
		case e.loaded:
			p.unknown++
		}
		p.engines = append(p.engines, e)
	}
	return p
}

func (b *batch) runsOn(id cluster.EngineID) bool {
	return slices.ContainsFunc(b.running, func(p *piece) bool { return p.lease.ID() == id })
}

// isBetterUnsplit reports whether splitting would cost much time and gain nothing, because there is only one engine and its overhead
// may be high. If the model is not loaded, the engine may be an Ollama that loads it again for each piece. A background job takes that
// risk, because it can yield to higher priorities only between pieces, unless each yield would cost two loads.
func (p plan) isBetterUnsplit() bool {
	if len(p.engines) != 1 {
		return false
	}

	// Somebody waits for a reranking, so it need not make way for search queries.
	if !p.req.embeds() {
		return true
	}
	only := p.engines[0]
	givesWay := p.req.Priority == cluster.Low && p.g.cfg().Resume.Pause && !only.mustEvict()
	return (!only.loaded && !givesWay) || only.pace.overhead > pieceTime
}

// mustEvict reports whether the model does not fit into the VRAM beside the loaded ones. It returns false if the VRAM is unknown.
func (e batchEngine) mustEvict() bool {
	machine := e.holder.Machine()
	total := machine.ForModels().Fast.Total
	var used int64
	for _, other := range e.holder.Target.Loaded {
		used += other.VRAM
	}

	// Ollama decides by an estimate that includes the weights that stay in RAM.
	model := e.holder.Model
	needed := cluster.VRAMToLoadBeside(model.MemoryNeeded(e.holder.NeededWindow()), machine.VRAMReserve())
	return total > 0 && used > 0 && needed > total-used
}

// hasWork reports whether a further engine could get texts.
func (p plan) hasWork() bool { return slices.ContainsFunc(p.engines, p.isNeeded) }

// missesEngine reports whether a further engine that has the model loaded could get texts.
func (p plan) missesEngine() bool {
	return slices.ContainsFunc(p.engines, func(e batchEngine) bool { return e.loaded && p.isNeeded(e) })
}

// unneeded returns the engines that should get no piece now.
func (p plan) unneeded() (ids []cluster.EngineID) {
	for _, e := range p.engines {
		if !p.isNeeded(e) {
			ids = append(ids, e.id)
		}
	}
	return ids
}

// worthALoad reports whether the batch is long enough for a further engine to load the model.
func (p plan) worthALoad() bool {
	// The scheduler decides where the model is loaded first.
	if p.began.IsZero() {
		return false
	}
	hasTakenLong := time.Since(p.began).Seconds() > loadWorth
	willTakeLong := p.rate > 0 && p.remaining/p.rate > loadWorth
	return hasTakenLong || willTakeLong
}

// isNeeded reports whether an engine should get a piece now.
func (p plan) isNeeded(e batchEngine) bool {
	switch {
	case e.busy:
		return false
	case len(p.pending) == 0:
		return p.latePiece(e.pace) != nil
	}
	// Even a slow engine is needed if a faster one hangs.
	return !p.isTooSlow(e) || p.latePiece(e.pace) != nil
}

// isTooSlow reports whether the other engines would finish the whole batch before this one finishes the next text.
func (p plan) isTooSlow(e batchEngine) bool {
	if !e.pace.known() || !e.loaded {
		return false
	}

	isMuchFaster := func(other batchEngine) bool {
		return other.loaded && other.pace.known() && other.pace.rate() > 2*e.pace.rate()
	}
	if !slices.ContainsFunc(p.engines, isMuchFaster) {
		return false
	}

	next := p.pending[len(p.pending)-1]
	oneText := span{from: next.from, to: next.from + 1}
	takes := e.pace.seconds(p.weight(oneText))
	if e.pace.unproven {
		// The engine has never finished a piece, so it may be much slower than its pace says.
		takes = max(takes, loadWorth)
	}
	othersTake := p.remaining / (p.rate - e.pace.rate())
	return takes > othersTake
}

// latePiece returns a running piece that an engine with the given pace would finish sooner than its present engine, or nil. An overdue
// piece is expected to need as much more time as it is already late.
func (p plan) latePiece(second pace) *piece {
	for _, running := range p.running {
		if running.twin != nil || running.overtaken {
			continue
		}

		// An engine of unknown pace is assumed to be as slow as the longest silence that the gateway tolerates.
		takes := p.g.cfg().Stall.Ceiling.Seconds()
		if second.known() {
			takes = second.seconds(running.weight)
		}
		remains := math.Abs(running.expected - time.Since(running.sent).Seconds())
		if remains > takes+twinGain || p.isStuck(running) || p.g.isOverdue(running.lease.Target, running.sent) {
			return running
		}
	}
	return nil
}

// textsFor returns the texts for an engine's next piece. If none are pending, the engine repeats a late piece, which is returned as twin.
func (p plan) textsFor(id cluster.EngineID) (texts span, twin *piece, needed bool) {
	own := p.g.paces.of(p.paceKey(id))
	switch {
	case p.runsOn(id):
		return span{}, nil, false
	case len(p.pending) > 0:
		share := p.remaining * p.share(id, own)
		isAlone := len(p.engines) == 1
		return p.nextSpan(own.size(share, isAlone)), nil, true
	}

	twin = p.latePiece(own)
	if twin == nil {
		return span{}, nil, false
	}
	return twin.span, twin, true
}

// share returns the fraction of the work that an engine should do. Engines of unknown pace are assumed to be as fast as this one.
func (p plan) share(id cluster.EngineID, own pace) float64 {
	if !own.known() {
		return 1
	}

	totalRate := p.rate + float64(p.unknown)*own.rate()
	isCounted := slices.ContainsFunc(p.engines, func(e batchEngine) bool { return e.id == id && e.loaded })
	if !isCounted {
		totalRate += own.rate()
	}
	return own.rate() / totalRate
}

// nextSpan returns the next pending texts up to a weight, but at least one.
func (p plan) nextSpan(weight float64) span {
	s := p.pending[len(p.pending)-1]
	limit := min(s.to-s.from, maxPieceTexts)
	fitting := sort.Search(limit, func(count int) bool {
		withOneMore := span{from: s.from, to: s.from + count + 1}
		return p.weight(withOneMore) > weight
	})
	s.to = s.from + max(fitting, 1)
	return s
}

// isOverdue reports whether an engine has had a piece for so long, without a token for any request of this gateway, that even a slow engine
// should repeat it. A frozen runner passes its health checks, so the batch would otherwise wait for ever.
func (g *Gateway) isOverdue(target cluster.Target, sent time.Time) bool {
	const ceilings = 6
	silentSince := max(sent.UnixNano(), g.lastToken(target))
	return time.Since(time.Unix(0, silentSince)) >= ceilings*g.cfg().Stall.Ceiling
}
