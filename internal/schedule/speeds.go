package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The speed model. A token takes the model's cost × the engine's factor × what the CPU adds (gpu.go), until that model has been measured
// on that engine. Concurrent requests and a setback, such as a game, multiply this time. measure.go supplies the samples.

// Guesses for a small model on a modest machine, until there are measurements.
const (
	guessGap        = 0.04      // seconds for a token of a response
	guessReading    = 1.0 / 250 // seconds for a token of a prompt
	guessOutput     = 200.0     // tokens
	guessBytes      = 4.0       // for a token
	guessContention = 0.5
	guessLoad       = 0.5               // seconds, plus guessPerByte for each byte
	guessPerByte    = 1.0 / (500 << 20) // seconds
)

// speed is the seconds that an otherwise idle engine needs for a token of a response and of a prompt, or a factor of these. 0 is unknown.
type speed struct{ gap, prefill float64 }

func (a speed) times(b speed) speed    { return speed{a.gap * b.gap, a.prefill * b.prefill} }
func (a speed) scaled(f float64) speed { return speed{a.gap * f, a.prefill * f} }
func (a speed) or(b speed) speed       { return speed{cmp.Or(a.gap, b.gap), cmp.Or(a.prefill, b.prefill)} }

// isKnown reports whether at least one of the two is known.
func (a speed) isKnown() bool { return a != speed{} }

// peers is what the holders of a model have shown together.
type peers struct {
	factor   speed   // the best one
	load     float64 // the shortest one
	measured int     // number of engines on which the model was measured
	busy     int     // number of this gateway's requests there, for any model
	working  bool    // one of them has a request of any gateway
	loaded   int     // number of engines that have the model loaded
}

func peersOf(offers []offer) (all peers) {
	least := func(a, b float64) float64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
	for i := range offers {
		o := &offers[i]
		all.factor = speed{least(all.factor.gap, o.state.factor.gap), least(all.factor.prefill, o.state.factor.prefill)}
		if o.stats.speed.isKnown() {
			all.measured++
		}
		all.load = least(all.load, o.stats.loadTime)
		all.busy += len(o.state.running)
		all.working = all.working || o.state.requests() > 0
		if o.warm {
			all.loaded++
		}
	}
	return all
}

// expectedSpeed returns the measured speed, or else a guess. An unknown engine counts as a little worse than the best one.
// If no speed probe will measure it, it counts as a little better, so that a request does, unless that would be in its owner's way.
func (o *offer) expectedSpeed(m *model, all *peers, probed bool, now time.Time) speed {
	known, n := o.stats.measured(now), o.state
	if known.gap > 0 && known.prefill > 0 {
		return known
	}
	unknown := 0.9
	probed = probed && o.Spare != ""
	switch {
	case o.Spare == cluster.NeededByOwner && !o.warm:
		unknown = 1.2
	case probed && n.eludesProbes(): // by now it must also beat another engine's prompt cache
		unknown = 0.8
	case probed:
		unknown = 1.2
	}
	factor := cmp.Or(n.factor, all.factor.scaled(unknown), speed{1, 1})
	cost := m.cost.or(speed{guessGap, cmp.Or(m.cost.gap, guessGap) / 50})
	factor.prefill = cmp.Or(factor.prefill, factor.gap)
	factor.gap = cmp.Or(factor.gap, factor.prefill) // responses of one token show only the prefill
	guess := cost.times(factor).times(withOnCPU(o.onCPU)).scaled(1 + n.slowed.expected(now))
	if cold := o.stats.coldStart; cold.read > 0 { // its time includes a load, so it is an upper bound
		guess.prefill = min(guess.prefill, cold.took/cold.read)
	}
	return known.or(guess)
}

// measured returns the speed that this gateway or another one has measured, with the present setback.
func (p *modelStats) measured(now time.Time) speed {
	return p.speed.scaled(1 + p.engine.slowed.expected(now))
}

// expectedLoad returns the seconds in which an engine probably loads a model of so many bytes.
func (s *Scheduler) expectedLoad(p *modelStats, all *peers, size int64) float64 {
	return cmp.Or(p.loadTime, all.load, guessLoad+float64(size)*cmp.Or(s.loadPerByte, guessPerByte))
}

// slowdown returns how many times as long each of so many concurrent requests takes.
func (n *engineState) slowdown(requests float64) float64 {
	return math.Pow(max(requests, 1), n.contention)
}

// relate adjusts the engine's factor and the model's cost, so that their product approaches the pair's speed. On a logarithmic scale, the
// engine absorbs half of the error, and the model a quarter.
func (p *modelStats) relate(m *model) {
	fit := func(factor, cost *float64, product, firstFactor float64) {
		if product == 0 {
			return
		}
		*cost = cmp.Or(*cost, product/cmp.Or(*factor, firstFactor, 1))
		*factor = cmp.Or(*factor, product / *cost)
		half := math.Sqrt(product / *factor / *cost)
		*factor, *cost = *factor*half, *cost*math.Sqrt(half)
	}
	factor, cpu := &p.engine.factor, withOnCPU(p.onCPU)
	fit(&factor.gap, &m.cost.gap, p.gap/cpu.gap, 1)
	fit(&factor.prefill, &m.cost.prefill, p.prefill/cpu.prefill, factor.gap)
}

// guessCost derives the cost of a new model on a new engine from its size in memory. The pair's speed cannot tell a slow engine from a
// costly model, so two engines that were each measured with another model would seem equally fast.
func (s *Scheduler) guessCost(p *modelStats, size int64) {
	m := s.model(p.name)
	bothNew := m.cost.gap == 0 && p.engine.factor.gap == 0
	if !bothNew || size <= 0 {
		return
	}
	s.gapPerByte = cmp.Or(s.gapPerByte, p.gap/withOnCPU(p.onCPU).gap/float64(size))
	m.cost.gap = s.gapPerByte * float64(size)
}

// hearSpeed takes the speeds that another gateway has measured. This gateway's own measurements take precedence.
func (s *Scheduler) hearSpeed(p *modelStats, told speed) {
	if slices.Contains(s.conversations.measured, p.home) {
		told = p.speed.or(told)
	}
	target, known := s.view.Target(p.engine.id)
	if !known || !told.plausible() || told.or(p.speed) == p.speed {
		return
	}
	held, _ := target.Model(p.name)
	if s.showsGPU && p.gap == 0 {
		o := offer{Target: target, stats: p, model: held}
		p.onCPU = o.cpuShare()
	}
	p.speed, p.engine.interval = told.or(p.speed), max(p.engine.interval, firstInterval)
	if !held.IsEmbedding() { // which generates no tokens
		s.guessCost(p, cmp.Or(p.size, memoryOf(held, 0)))
	}
	p.relate(s.model(p.name))
}

// setback is a time in which an engine is worse than usual. The longer it has lasted, the longer it is expected to go on. So the engine
// is tried again after about a minute, and then at growing intervals.
type setback struct {
	size   float64
	seenAt time.Time
	lasted time.Duration
}

// note records the size that a request has met, 0 if the setback is over.
func (s *setback) note(size float64, sentAt, now time.Time) {
	if s.lasted += now.Sub(s.seenAt); size >= 4*s.size { // it is a new one
		s.lasted = now.Sub(sentAt)
	}
	s.size, s.seenAt = size, now
}

// expected returns the size, weighted by the chance that the setback still lasts.
func (s *setback) expected(now time.Time) float64 {
	return fade(s.size, s.seenAt, now, time.Minute+min(s.lasted, 2*keepAlive))
}

// fade returns what is left of a value after exponential decay.
func fade(value float64, from, until time.Time, lifetime time.Duration) float64 {
	return value * math.Exp(-float64(max(until.Sub(from), 0))/float64(lifetime))
}

// Reading returns the seconds in which an engine reads a token, as this gateway or another one has measured. It returns 0 if none has.
func (s *Scheduler) Reading(id cluster.EngineID, model string) float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.engineState(id).statsOf(model).measured(time.Now()).prefill
}

// reading returns cluster.Lease.Reading. The engine may have lost the prompt's beginning from its cache.
func (o *offer) reading(r *cluster.Claim, now time.Time) time.Duration {
	const tokensPerImage = 1024
	tokens := float64(o.promptTokens + tokensPerImage*r.Images)
	seconds := tokens * cmp.Or(o.stats.measured(now).prefill, guessReading) * o.state.slowdown(float64(o.state.requests()))
	load := o.load // a hedge that wins would abort it
	if o.invests != "" && !o.warm && o.stats.loadTime == 0 {
		load = max(load, 30)
	}
	return min(duration(seconds+load*2/3), time.Hour) // the gateway waits three times as long
}
