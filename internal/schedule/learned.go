package schedule

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// engineState is what this gateway knows about an engine in addition to the View.
type engineState struct {
	id              cluster.EngineID
	conversations   *conversations // shared with the Scheduler
	running         []*attempt     // this gateway's requests there, the oldest first
	parked          []*attempt     // its other requests, which have given their slots back to wait for a reload
	foreign         int            // requests of other gateways there, according to the last heartbeat
	foreignSince    time.Time      // when foreign last changed
	foreignPausable int            // how many of those are background jobs that can pause
	pausedAt        time.Time      // when the engine's node last paused one of this gateway's jobs
	freedAt         time.Time      // when this gateway's last request there ended
	memoryLimit     int64          // bytes for models, estimated from the smallest total that evicted a model; 0 means unknown
	mostLoaded      int64          // the most bytes of models that it has had loaded at once
	restarts        int64          // the last value of cluster.Engine.Restarts
	boot            uint64         // see doubtContexts
	models          map[string]*modelStats

	// See noteLoaded.
	everLoaded   []*modelStats
	everLoadedOf map[string][]*modelStats // shared with the Scheduler

	// See speeds.go.
	factor     speed
	contention float64 // n concurrent requests take n^contention times as long
	slowed     setback // the share by which everything takes longer than usual
	probing

	refusedAt map[cluster.NodeID]time.Time // when each gateway's request was last refused; only for this gateway's own node

	requestSeconds float64 // the sum of requests × seconds, to compute the mean number of requests
	countedAt      time.Time

	fallback    fallbackState
	reprocessed float64 // seconds; see reprocessed.go
}

// modelStats is what this gateway knows about one model in one engine. Times are in seconds. Zero means unknown.
type modelStats struct {
	name   string // of the model
	digest string // identifies the model in the node's heartbeats; see nameDigest
	engine *engineState

	speed               // without a setback
	onCPU       float64 // the cpuShare while speed was measured
	logRequests float64 // mean logarithm of the number of concurrent requests, while speed was measured
	loadTime    float64
	coldStart   work    // includes a load that is yet to be learned
	delay       setback // how long requests wait inside the engine because other clients use it directly
	credit
	exploration

	sparedAt time.Time // when a request last found a slot that had been idle
	busy     int       // this gateway's requests for the model there
	capacity
	overlaps
	crowding

	// Another node knows its own engine best. If reported is true, limit and extra come from that node's report.
	reported          bool
	full              bool // the node refused a request and has not reported a free slot since
	others            int  // other gateways' requests for the model, if reported
	reportAllowsTrial bool // the node's report allows a trial

	prompts [][]cluster.Prefix // the last prompts, the newest first
	home    *home
	// The options of the last request that this gateway sent. An Ollama reloads the model if they change.
	runnerKnown bool
	runner      uint64
	numCtx      int
	defaultCtx  int // the last seen context length that this gateway did not ask for; another client may have
	found       foundContext
	stunted     stunted

	memory
	breaker breaker
}

// model is what this gateway knows about a model on all nodes together.
type model struct {
	usedAt            time.Time
	pause             float64 // the longest recent time between two requests
	responseTokens    float64 // mean length of a response
	responses         float64 // number of responses in that mean
	cost              speed   // see speeds.go
	bytesPerToken     float64 // in prompts
	longBytesPerToken float64 // in long prompts
	ownTokens         int     // tokens that the model was seen to add to each prompt, such as a long system prompt
	digest            string  // digest of the version that got the last lease
}

func (s *Scheduler) engineState(id cluster.EngineID) *engineState {
	n := s.engines[id]
	if n == nil {
		n = &engineState{
			id:            id,
			conversations: &s.conversations,
			models:        map[string]*modelStats{},
			everLoadedOf:  s.everLoadedOf,
			contention:    guessContention,
			refusedAt:     map[cluster.NodeID]time.Time{},
		}
		s.engines[id] = n
	}
	return n
}

func (n *engineState) statsOf(model string) *modelStats {
	p := n.models[model]
	if p == nil {
		p = &modelStats{
			name:     model,
			digest:   nameDigest(n.id.Name, model),
			engine:   n,
			capacity: capacity{limit: 1, trialBackoff: firstBackoff},
			overlaps: overlaps{fastest: map[sizeClass]sample{}},
		}
		p.home = n.conversations.homeAt(placeOf(n.id, model))
		p.home.stats = p
		n.models[model] = p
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

// addRequestSeconds brings requestSeconds up to date. It must be called before the number of requests changes.
func (n *engineState) addRequestSeconds(now time.Time) {
	n.requestSeconds += float64(n.requests()) * now.Sub(n.countedAt).Seconds()
	n.countedAt = now
}

// heartbeatLag is how old the figure in a heartbeat may be.
const heartbeatLag = 100 * time.Millisecond

// reportBusy records the number of requests that the node's engine serves. Those that are not this gateway's are foreign.
func (n *engineState) reportBusy(busy int, now time.Time) {
	if now.Sub(n.freedAt) < heartbeatLag {
		busy-- // the node may have counted the request that has just ended
	}
	n.setForeign(busy-len(n.running)-len(n.parked), now)
	if n.foreign > 0 {
		n.reclaimSlots()
	}
}

func (n *engineState) setForeign(requests int, now time.Time) {
	requests = max(requests, 0)
	if requests == n.foreign {
		return
	}
	n.addRequestSeconds(now)
	n.foreign = requests
	n.foreignSince = now
}

// reclaimSlots cancels the engine's hedges and speed probes, because other requests need their slots. See cluster.Claim.Yield.
func (n *engineState) reclaimSlots() {
	for _, a := range n.running {
		if a.r.Yield != nil && !a.yielded {
			a.yielded = true
			a.r.Yield()
		}
	}
}
