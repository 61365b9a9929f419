package schedule

import (
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// engineState is what this gateway knows of an engine in addition to the View.
type engineState struct {
	id           cluster.EngineID
	running      []*attempt // this gateway's requests there, the oldest first
	foreign      int        // requests of other gateways there, according to the last heartbeat
	foreignSince time.Time  // when foreign was last 0
	freedAt      time.Time  // when this gateway's last request there ended
	memoryLimit  int64      // bytes for models, estimated from the smallest total that evicted a model; 0 means unknown
	boot         uint64     // see doubtContexts
	applied      applied
	pairs        map[string]*pair
	everLoaded   []*pair // of pairs, those that may be in memory; each request looks at them in each engine that would have to load

	refusedAt map[cluster.NodeID]time.Time // when each gateway's request was last refused; only for this gateway's own node

	requestSeconds float64 // the sum of requests × seconds, to compute the mean number of requests
	countedAt      time.Time

	reprocessed float64 // seconds; see reprocessed.go
}

// pair is what this gateway knows of one model in one engine. Times are in seconds. Zero means unknown.
type pair struct {
	name string // of the model

	// These three are the speeds of an otherwise idle node.
	gap            float64   // time for a token of an answer
	fastestGap     float64   // the least recent gap
	prefill        float64   // time for a token of a prompt
	loadTime       float64   // time to load the model
	answeredAt     time.Time // last answer
	slowestPrefill float64   // a bound of prefill, from a time that included a load
	// A client that waited for the first token and left is a sign of a slow node.
	gaveUpAfter float64
	gaveUpAt    time.Time

	busy int // this gateway's requests for the model there
	capacity
	overlaps
	crowding

	// Another node knows its own engine best, and reports limit and extra itself if reported is true.
	reported bool
	full     bool // the node refused a request and has not reported a free slot since
	others   int  // other gateways' requests for the model, if reported
	probeDue bool // the node wants a probe

	prompts [][]cluster.Prefix // the last prompts, the newest first
	home    *home              // nil until the first offer
	// The options of the last request that this gateway sent. An Ollama reloads the model for other ones.
	runnerKnown bool
	runner      uint64
	numCtx      int
	defaultCtx  int // context length with which the model was last seen, unless this gateway asked for it; another client may have
	found       foundContext
	stunted     stunted

	memory
	breaker breaker
}

// model is what this gateway knows of a model on all nodes together.
type model struct {
	answerTokens      float64 // mean length of an answer
	answers           float64 // number of answers in that mean
	leastLoad         float64 // seconds of the quickest load in any engine
	bytesPerToken     float64 // of a prompt
	longBytesPerToken float64 // of a long one
	ownTokens         int     // that the model adds to each prompt, such as a long system prompt, as far as they have shown
}

// Guesses for a small model on a modest machine, until there are measurements.
const (
	guessGap     = 0.04 // seconds for a token
	guessOutput  = 200.0
	guessBytes   = 4.0               // for a token
	guessLoad    = 0.5               // seconds, plus guessPerByte for each byte
	guessPerByte = 1.0 / (500 << 20) // seconds
)

func (s *Scheduler) engineState(id cluster.EngineID) *engineState {
	n := s.engines[id]
	if n == nil {
		n = &engineState{id: id, pairs: map[string]*pair{}}
		s.engines[id] = n
	}
	return n
}

func (n *engineState) pair(model string) *pair {
	p := n.pairs[model]
	if p == nil {
		p = &pair{name: model, capacity: capacity{limit: 1, probeBackoff: firstBackoff}}
		p.fastest = map[sizeClass]sample{}
		n.pairs[model] = p
	}
	return p
}

func (s *Scheduler) model(name string) *model {
	m := s.models[name]
	if m == nil {
		m = &model{}
		s.models[name] = m
	}
	return m
}

func (n *engineState) requests() int { return len(n.running) + n.foreign }

// addRequestSeconds must be called before the number of requests changes.
func (n *engineState) addRequestSeconds(now time.Time) {
	n.requestSeconds += float64(n.requests()) * now.Sub(n.countedAt).Seconds()
	n.countedAt = now
}

// heartbeatLag is how old the figure in a heartbeat may be.
const heartbeatLag = 100 * time.Millisecond

// reportBusy takes the number of requests that the node's engine serves. Those that are not this gateway's are foreign.
func (n *engineState) reportBusy(busy int, now time.Time) {
	if now.Sub(n.freedAt) < heartbeatLag {
		busy-- // the node may have counted the request that has just ended
	}
	n.addRequestSeconds(now)
	if n.foreign == 0 {
		n.foreignSince = now
	}
	if n.foreign = max(0, busy-len(n.running)); n.foreign > 0 {
		n.reclaimSlots()
	}
}

// reclaimSlots cancels second attempts, because other requests need their slots. See cluster.Claim.Yield.
func (n *engineState) reclaimSlots() {
	for _, a := range n.running {
		if a.r.Yield != nil && !a.yielded {
			a.yielded = true
			a.r.Yield()
		}
	}
}

// newestAnswerAge returns the age in seconds of the newest request that may occupy a slot for the model.
func (n *engineState) newestAnswerAge(p *pair, now time.Time) float64 {
	least := time.Duration(math.MaxInt64)
	if n.foreign > 0 {
		least = min(now.Sub(n.foreignSince), now.Sub(p.home.usedAt)) // notes tell when other gateways' turns end
	}
	for _, a := range slices.Backward(n.running) {
		if a.pair == p {
			least = min(least, now.Sub(a.sentAt))
			break
		}
	}
	if least == math.MaxInt64 {
		return 0
	}
	return least.Seconds()
}
