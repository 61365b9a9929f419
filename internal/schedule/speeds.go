package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file is the speed model. Until a model has been measured on an engine, the time of a token is the model's cost × the
// engine's factor × the slowdown by CPU offload (gpu.go). Concurrent requests and a setback, such as a game, multiply this
// time. measure.go supplies the samples.

// Guesses for a small model on a modest machine, until there are measurements.
const (
	guessGap        = 0.04      // seconds to generate a token
	guessPrefill    = 1.0 / 250 // seconds to process a prompt token
	guessOutput     = 200.0     // tokens in a response
	guessBytes      = 4.0       // bytes in a token
	guessContention = 0.5
	guessLoad       = 0.5               // seconds, plus guessPerByte for each byte
	guessPerByte    = 1.0 / (500 << 20) // seconds
)

// speed is the seconds that an otherwise idle engine needs to generate a token (tokenGap) and to process a prompt token (prefill).
// The type also holds factors for these two times. 0 means unknown.
type speed struct{ tokenGap, prefill float64 }

func (a speed) times(b speed) speed { return speed{a.tokenGap * b.tokenGap, a.prefill * b.prefill} }

func (a speed) scaled(f float64) speed { return speed{a.tokenGap * f, a.prefill * f} }

// or fills the unknown parts of a from b.
func (a speed) or(b speed) speed {
	return speed{cmp.Or(a.tokenGap, b.tokenGap), cmp.Or(a.prefill, b.prefill)}
}

// isKnown reports whether at least one of the two is known.
func (a speed) isKnown() bool { return a != speed{} }

// peers summarizes the engines that can serve a request.
type peers struct {
	factor   speed   // the best speed factor among them
	vram     float64 // of the engine with that factor; the smallest known one if none has been measured
	load     float64 // the shortest load time of the model among them
	measured int     // number of engines on which the model was measured
	busy     int     // number of this gateway's requests there, for any model
	known    int     // number of engines on which any model was measured
	working  bool    // one of them has a request of any gateway
	loaded   int     // number of engines that have the model loaded
}

func peersOf(bids []bid) (all peers) {
	for i := range bids {
		b := &bids[i]
		all.factor.tokenGap = leastKnown(all.factor.tokenGap, b.state.factor.tokenGap)
		all.factor.prefill = leastKnown(all.factor.prefill, b.state.factor.prefill)
		if all.factor.tokenGap == 0 {
			all.vram = leastKnown(all.vram, b.vram())
		} else if all.factor.tokenGap == b.state.factor.tokenGap {
			all.vram = b.vram()
		}

		if b.stats.speed.isKnown() {
			all.measured++
		}
		if b.state.factor.isKnown() {
			all.known++
		}
		all.load = leastKnown(all.load, b.stats.loadTime)

		all.busy += len(b.state.running)
		all.working = all.working || b.state.requests() > 0
		if b.warm {
			all.loaded++
		}
	}
	return all
}

// leastKnown returns the smaller of two values, ignoring one that is 0 and therefore unknown.
func leastKnown(a, b float64) float64 {
	if a == 0 {
		return b
	}
	if b == 0 {
		return a
	}
	return min(a, b)
}

// expectedSpeed returns the measured speed, or else a guess. probesAllowed says that a speed probe can stand in for this request.
func (b *bid) expectedSpeed(m *model, all *peers, probesAllowed bool, now time.Time) speed {
	// The prefill is assumed to be this many times as fast as the generation.
	const prefillSpeedup = 50

	engine := b.state
	known := b.stats.measured(now)
	if known.tokenGap > 0 && known.prefill > 0 {
		return known
	}

	factor := engine.factor
	if !factor.isKnown() {
		bestFactor := cmp.Or(all.factor, speed{tokenGap: 1, prefill: 1})
		factor = bestFactor.scaled(b.guessRelativeTime(all, probesAllowed, now))
	}

	// If only one part of the factor is known, it stands for both. Responses of one token show only the prefill.
	factor.prefill = cmp.Or(factor.prefill, factor.tokenGap)
	factor.tokenGap = cmp.Or(factor.tokenGap, factor.prefill)

	cost := m.cost
	cost.tokenGap = cmp.Or(cost.tokenGap, guessGap)
	cost.prefill = cmp.Or(cost.prefill, cost.tokenGap/prefillSpeedup)

	setbackFactor := 1 + engine.setback.expected(now)
	guess := cost.times(factor).times(withOnCPU(b.onCPU)).scaled(setbackFactor)
	if cold := b.stats.coldStart; cold.processed > 0 {
		// The time of a cold start includes a load, so it is an upper bound.
		guess.prefill = min(guess.prefill, cold.took/cold.processed)
	}
	return known.or(guess)
}

// guessRelativeTime returns the time that an unknown engine is assumed to need, as a multiple of the best engine's.
func (b *bid) guessRelativeTime(all *peers, probesAllowed bool, now time.Time) float64 {
	const (
		slower = 1.2
		faster = 0.9
		// With this exponent, three times the VRAM just makes up for the factor slower. It is small, because more VRAM is no proof of
		// speed, as a Mac shows.
		vramExponent = 0.2
	)

	if b.burdensOwner(now) {
		return slower
	}

	// Unless a probe will measure it, the engine counts as faster. It then gets the next request that finds the model loaded nowhere,
	// which measures it without an additional load.
	relative := 1.0
	if all.factor.isKnown() {
		relative = faster
		if probesAllowed && b.expectsProbe() {
			relative = slower
		}
	}

	if vram := b.vram(); vram > 0 && all.vram > 0 {
		relative *= math.Pow(all.vram/vram, vramExponent)
	}
	return relative
}

func (b *bid) vram() float64 { return float64(b.Machine().ForModels().Fast.Total) }

// measured returns the speed that this gateway or another one has measured, with the present setback.
func (stats *modelStats) measured(now time.Time) speed {
	return stats.speed.scaled(1 + stats.engine.setback.expected(now))
}

// expectedLoad returns the seconds that an engine probably needs to load a model of the given size in bytes.
func (s *Scheduler) expectedLoad(stats *modelStats, all *peers, size int64) float64 {
	bySize := guessLoad + float64(size)*cmp.Or(s.loadPerByte, guessPerByte)
	return cmp.Or(stats.loadTime, all.load, bySize)
}

// slowdown returns the factor by which each request takes longer if the engine runs the given number at once.
func (engine *engineState) slowdown(requests float64) float64 {
	return math.Pow(max(requests, 1), engine.contention)
}

// fitFactors adjusts the engine's factor and the model's cost, so that their product approaches the speed measured for this model on
// this engine. On a logarithmic scale, the engine absorbs half of the error, and the model a quarter.
func (stats *modelStats) fitFactors(m *model) {
	fit := func(factor, cost *float64, product, firstFactor float64) {
		if product == 0 {
			return
		}

		// An unknown value is chosen so that it explains the product. If both are unknown, the factor starts at firstFactor.
		if *cost == 0 {
			*cost = product / cmp.Or(*factor, firstFactor, 1)
		}
		if *factor == 0 {
			*factor = product / *cost
		}

		halfError := math.Sqrt(product / *factor / *cost)
		*factor *= halfError
		*cost *= math.Sqrt(halfError)
	}

	factor := &stats.engine.factor
	cpu := withOnCPU(stats.onCPU)
	fit(&factor.tokenGap, &m.cost.tokenGap, stats.tokenGap/cpu.tokenGap, 1)
	fit(&factor.prefill, &m.cost.prefill, stats.prefill/cpu.prefill, factor.tokenGap)
}

// guessCost derives the cost of a new model on a new engine from its size in memory. One measured speed cannot tell a slow engine
// from a costly model, so two engines that were each measured with a different model would otherwise seem equally fast.
func (s *Scheduler) guessCost(stats *modelStats, size int64) {
	m := s.model(stats.name)
	bothNew := m.cost.tokenGap == 0 && stats.engine.factor.tokenGap == 0
	if !bothNew || size <= 0 {
		return
	}

	if s.gapPerByte == 0 {
		gapOnGPU := stats.tokenGap / withOnCPU(stats.onCPU).tokenGap
		s.gapPerByte = gapOnGPU / float64(size)
	}
	m.cost.tokenGap = s.gapPerByte * float64(size)
}

// mergeSpeed takes the speeds that another gateway has measured. This gateway's own measurements take precedence.
func (s *Scheduler) mergeSpeed(stats *modelStats, reported speed) {
	measuredHere := slices.Contains(s.conversations.measured, stats.home)
	if measuredHere {
		reported = stats.speed.or(reported)
	}

	target, known := s.view.Target(stats.engine.id)
	merged := reported.or(stats.speed)
	if !known || !reported.plausible() || merged == stats.speed {
		return
	}

	held, _ := target.Model(stats.name)
	if s.showsGPU && stats.tokenGap == 0 {
		b := bid{Target: target, stats: stats, model: held}
		stats.onCPU = b.cpuShare()
	}
	stats.speed = merged
	stats.untriedFor = 0
	stats.engine.interval = max(stats.engine.interval, firstInterval)

	// An embedding model generates no tokens, so it has no cost to guess.
	if !held.IsEmbedding() {
		s.guessCost(stats, cmp.Or(stats.size, memoryOf(held, 0)))
	}
	stats.fitFactors(s.model(stats.name))
}

// setback is a period in which an engine is slower than usual. The longer it has lasted, the longer it is expected to go on.
// So the engine is tried again after about a minute, and then at growing intervals.
type setback struct {
	size   float64
	seenAt time.Time
	lasted time.Duration
}

// note records the size of the setback that a request has met, which is 0 if the setback is over.
func (s *setback) note(size float64, sentAt, now time.Time) {
	// A setback that has grown by this factor counts as a new one.
	const newSetbackFactor = 4

	if size >= newSetbackFactor*s.size {
		s.lasted = now.Sub(sentAt)
	} else {
		s.lasted += now.Sub(s.seenAt)
	}
	s.size = size
	s.seenAt = now
}

// expected returns the size, weighted by the chance that the setback still lasts.
func (s *setback) expected(now time.Time) float64 {
	return fade(s.size, s.seenAt, now, time.Minute+min(s.lasted, 2*keepAlive))
}

// fade returns what is left of a value after exponential decay.
func fade(value float64, from, until time.Time, lifetime time.Duration) float64 {
	return value * math.Exp(-float64(max(until.Sub(from), 0))/float64(lifetime))
}

// PrefillPerToken returns the seconds that an engine needs to process a prompt token, as this gateway or another one has measured.
// It returns 0 if none has.
func (s *Scheduler) PrefillPerToken(id cluster.EngineID, model string) float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.engineState(id).statsOf(model).measured(time.Now()).prefill
}

// leasePrefill returns cluster.Lease.PrefillTime. It counts the prefill of the whole prompt, because the engine may have lost the
// prompt's beginning from its KV cache.
func (b *bid) leasePrefill(r *cluster.Claim, now time.Time) time.Duration {
	const (
		tokensPerImage = 1024
		unmeasuredLoad = 30 // the least seconds for a load of unknown duration that the scheduler has chosen; see load_credit.go
	)

	tokens := float64(b.promptTokens + tokensPerImage*r.Images)
	perToken := cmp.Or(b.stats.measured(now).prefill, guessPrefill)
	prefill := tokens * perToken * b.state.slowdown(float64(b.state.requests()))

	// The load counts too. Otherwise the gateway would send a hedge, which aborts the load if it wins.
	load := b.load
	investsInLoad := b.investReason != "" && !b.warm
	if investsInLoad && b.stats.loadTime == 0 {
		load = max(load, unmeasuredLoad)
	}

	// The gateway waits three times as long as the result, so the load gets twice its time.
	return min(duration(prefill+load*2/3), time.Hour)
}
