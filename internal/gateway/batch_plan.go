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
	// textWeight is what a text costs an engine beside its bytes. A weight is counted in bytes.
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

// removeOpen removes the beginning of the next open span.
func (b *batch) removeOpen(taken span) {
	last := len(b.open) - 1
	if b.open[last].from = taken.to; taken.to == b.open[last].to {
		b.open = b.open[:last]
	}
}

// plan is a batch with its engines at one moment. It decides which texts an engine should get, so that all engines end together.
type plan struct {
	*batch
	engines []teamEngine // all that could ever take a piece
	left    float64      // weight of the open texts
	rate    float64      // weight a second of the engines that have the model loaded, as far as their pace is known
	unknown int          // how many more engines have the model loaded
}

type teamEngine struct {
	id     cluster.EngineID
	pace   pace
	loaded bool
	busy   bool // with a piece of this batch
}

func (b *batch) plan() plan {
	p := plan{batch: b}
	for _, s := range b.open {
		p.left += b.weight(s)
	}
	v, failed := b.g.deps.View(), b.failed()
	meant := v.Meaning(&b.needs.Request)
	for _, holder := range v.Holders(b.req.Key()) {
		id := holder.ID()
		if !holder.Serves() || meant.Fit(holder, &b.needs.Request) != cluster.Shares || slices.Contains(failed, id) {
			continue
		}
		e := teamEngine{id: id, pace: b.g.paces.of(b.paceKey(id)), busy: b.runsOn(id)}
		switch e.loaded = holder.Loaded != nil || e.busy || b.embedded[id] > 0; {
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

// isBetterWhole tells whether there is only one engine, and each piece might cost it much time. An Ollama that does not
// have the model loaded may be one that keeps no model loaded. A background job takes that risk, because it can yield
// to higher priorities only between pieces.
func (p plan) isBetterWhole() bool {
	if len(p.engines) != 1 {
		return false
	}
	only := p.engines[0]
	givesWay := p.req.Priority == cluster.Low && p.g.cfg().Resume.Pause
	return (!only.loaded && !givesWay) || only.pace.overhead > pieceTime
}

// hasWork tells whether a further engine could get texts.
func (p plan) hasWork() bool { return slices.ContainsFunc(p.engines, p.isNeeded) }

// missesEngine tells whether a further engine that has the model loaded could get texts.
func (p plan) missesEngine() bool {
	return slices.ContainsFunc(p.engines, func(e teamEngine) bool { return e.loaded && p.isNeeded(e) })
}

// needless returns the engines that should get no piece now.
func (p plan) needless() (ids []cluster.EngineID) {
	for _, e := range p.engines {
		if !p.isNeeded(e) {
			ids = append(ids, e.id)
		}
	}
	return ids
}

// worthALoad tells whether the batch is long enough for a further engine to load the model.
func (p plan) worthALoad() bool {
	if p.began.IsZero() {
		return false // the scheduler decides where the model is loaded first
	}
	return time.Since(p.began).Seconds() > loadWorth || (p.rate > 0 && p.left/p.rate > loadWorth)
}

func (p plan) isNeeded(e teamEngine) bool {
	switch {
	case e.busy:
		return false
	case len(p.open) == 0:
		return p.latePiece(e.pace) != nil
	}
	return !p.isTooSlow(e) || p.latePiece(e.pace) != nil // the faster engine may hang
}

// isTooSlow tells whether the other engines would finish the whole batch before this one finishes the next text.
func (p plan) isTooSlow(e teamEngine) bool {
	if !e.pace.known() || !e.loaded {
		return false
	}
	next := p.open[len(p.open)-1]
	faster := func(other teamEngine) bool {
		return other.loaded && other.pace.known() && other.pace.rate() > 2*e.pace.rate()
	}
	takes := e.pace.seconds(p.weight(span{from: next.from, to: next.from + 1}))
	if e.pace.unproven {
		takes = max(takes, loadWorth)
	}
	return slices.ContainsFunc(p.engines, faster) && takes > p.left/(p.rate-e.pace.rate())
}

// latePiece returns a running piece that an engine with the given pace would finish sooner than its present engine, or nil. An overdue
// piece is expected to need as much more time as it is already late.
func (p plan) latePiece(second pace) *piece {
	for _, running := range p.running {
		if running.twin != nil || running.overtaken {
			continue
		}
		takes := p.g.cfg().Stall.Ceiling.Seconds()
		if second.known() {
			takes = second.seconds(running.weight)
		}
		remains := math.Abs(running.expected - time.Since(running.sent).Seconds())
		if remains > takes+twinGain || p.isStuck(running) {
			return running
		}
	}
	return nil
}

// textsFor returns the texts for an engine. twin is the running piece that has them already, or nil.
func (p plan) textsFor(id cluster.EngineID) (texts span, twin *piece, needed bool) {
	own := p.g.paces.of(p.paceKey(id))
	switch {
	case p.runsOn(id):
		return span{}, nil, false
	case len(p.open) > 0:
		return p.nextSpan(own.size(p.left*p.share(id, own), len(p.engines) == 1)), nil, true
	}
	if twin = p.latePiece(own); twin == nil {
		return span{}, nil, false
	}
	return twin.span, twin, true
}

// share returns the part of the work that an engine does. Engines of unknown pace count as equal to it.
func (p plan) share(id cluster.EngineID, own pace) float64 {
	if !own.known() {
		return 1
	}
	all := p.rate + float64(p.unknown)*own.rate()
	if !slices.ContainsFunc(p.engines, func(e teamEngine) bool { return e.id == id && e.loaded }) {
		all += own.rate()
	}
	return own.rate() / all
}

// nextSpan returns the next open texts up to a weight, but at least one.
func (p plan) nextSpan(weight float64) span {
	s := p.open[len(p.open)-1]
	most := min(s.to-s.from, maxPieceTexts)
	fitting := sort.Search(most, func(more int) bool { return p.weight(span{from: s.from, to: s.from + more + 1}) > weight })
	s.to = s.from + max(fitting, 1)
	return s
}
