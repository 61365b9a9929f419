package gateway

import (
	"maps"
	"math/bits"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// A piece takes about pieceTime, which is how long a search query may wait for it. The last pieces of a batch take less, down to
	// leastPieceTime. Both are in seconds.
	pieceTime      = 0.5
	leastPieceTime = 0.05
	// A piece takes at least overheads times its engine's overhead, because each request may cost the round trip of a slow link, or a
	// load of the model. The factor is larger for an engine that works alone, since splitting gains it no speed.
	overheads, overheadsAlone = 10, 30
	// An engine of unknown pace gets one text. No later piece has more than pieceGrowth times the weight of the largest so far.
	pieceGrowth = 8
	// The overhead can be measured only with a piece that is larger than the quickest one. Such a piece is sent after
	// at most smallPieces smaller ones.
	smallPieces = 8
	// paceTTL is how long a pace stays valid without a new measurement. It must expire, because an engine that seems slow gets no short
	// batches, and so would never be measured again.
	paceTTL = 5 * time.Minute
)

// measurement is the time that an engine took for a piece.
type measurement struct {
	weight float64
	took   time.Duration
	cold   bool // the engine had to load the model first
}

// pace says how fast an engine embeds with a model: a piece takes an overhead, and a time that grows with its weight.
// The zero value is unknown.
type pace struct {
	quickest     measurement
	largest      float64 // weight
	overhead     float64 // seconds
	weight, work float64 // sums over the last pieces, in which the newer ones count more; work is in seconds, without the overhead
	smallLeft    int     // see smallPieces
	wasCold      bool
	unproven     bool // the engine has not ended a piece yet, and may be much slower
	at           time.Time
}

func (p pace) known() bool { return p.work > 0 }

// rate returns the weight that the engine embeds in a second.
func (p pace) rate() float64 { return p.weight / p.work }

// seconds returns the expected time for a piece, 0 if the pace is unknown.
func (p pace) seconds(weight float64) float64 {
	if !p.known() {
		return 0
	}
	return p.overhead + weight/p.rate()
}

// size returns the weight of the engine's next piece. share is its part of the texts that are left.
func (p pace) size(share float64, alone bool) float64 {
	if !p.known() {
		return 0
	}
	least := max(leastPieceTime, overheads*p.overhead) * p.rate()
	if alone {
		least = max(least, overheadsAlone*p.overhead*p.rate())
	}
	most := pieceTime * p.rate()
	if p.smallLeft <= 0 {
		most = max(most, 3*p.quickest.weight)
	}
	return min(max(min(share, most), least), pieceGrowth*p.largest)
}

// learn updates the pace with a measurement. It ignores a single cold start, but not those of an engine that loads the
// model for each piece.
func (p *pace) learn(m measurement) {
	firstLoad := m.cold && !p.wasCold
	if p.wasCold = m.cold; firstLoad {
		return
	}
	m.took, p.unproven = max(m.took, time.Microsecond), false
	if !p.known() || m.took < p.quickest.took {
		p.quickest = m
	}
	least, took := p.quickest.took.Seconds(), m.took.Seconds()
	if p.smallLeft--; m.weight >= 2*p.quickest.weight {
		p.overhead, p.smallLeft = overheadOf(p.quickest, m), smallPieces
	}
	p.overhead, p.largest = min(p.overhead, least), max(p.largest, m.weight)
	p.weight, p.work = p.weight/2+m.weight, p.work/2+max(took-p.overhead, took/overheads)
}

// overheadOf returns the seconds that both pieces would have taken without any text. Times vary, and a mistake makes pieces long. So an
// overhead counts only if it is most of the small piece's time.
func overheadOf(small, large measurement) float64 {
	work := (large.took - small.took).Seconds() / (large.weight - small.weight) * small.weight
	if work > small.took.Seconds()/4 {
		return 0
	}
	return small.took.Seconds() - work
}

// paces has the pace of each engine with each model, from the batches of this gateway.
type paces struct {
	mu  sync.Mutex
	all map[paceKey]pace
}

type paceKey struct {
	engine cluster.EngineID
	model  string
	length int // equal for texts whose mean lengths are within a factor of four: single words say little about pages
}

func (b *batch) paceKey(engine cluster.EngineID) paceKey {
	mean := b.texts.Bytes(0, b.texts.Len()) / b.texts.Len()
	return paceKey{engine, b.req.Key(), bits.Len(uint(mean)) / 2}
}

func (s *paces) of(key paceKey) pace {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.all[key]; time.Since(p.at) < paceTTL {
		return p
	}
	return pace{}
}

func (s *paces) learn(key paceKey, m measurement) {
	s.update(key, func(p *pace) { p.learn(m) })
}

// learnAtLeast updates the pace with a piece that was cancelled, so its time is only a lower bound.
func (s *paces) learnAtLeast(key paceKey, m measurement) {
	s.update(key, func(p *pace) {
		if unproven := p.unproven || !p.known(); !m.cold && m.took.Seconds() > p.seconds(m.weight) {
			p.learn(m)
			p.unproven = unproven
		}
	})
}

func (s *paces) update(key paceKey, change func(*pace)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[paceKey]pace{}
	}
	maps.DeleteFunc(s.all, func(_ paceKey, p pace) bool { return time.Since(p.at) >= paceTTL })
	p := s.all[key]
	change(&p)
	p.at = time.Now()
	s.all[key] = p
}
