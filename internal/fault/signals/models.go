package signals

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file learns from the engine's responses whether each model fails, and how fast it generates. A model has a current speed, from
// its last few responses, and a usual speed, which is a long average. Both are in tokens per second.

const (
	// maxModels is the number of models that are remembered.
	maxModels = 256

	// The current speed comes from up to recentResponses responses within sampleMaxAge. The last one counts for longer, because
	// a slow engine gets few new prompts.
	recentResponses  = 9
	sampleMaxAge     = 40 * time.Second
	lastSampleMaxAge = time.Minute

	// A response's speed counts only within these limits. A longer prompt would make each token slower.
	minTokens = 16
	maxPrompt = 4096
	maxSpeed  = 1e6

	knownAfter   = 20            // number of responses after which the usual speed is known
	fewResponses = 3             // number of responses that give a first idea of a speed
	forgetsIn    = 6 * time.Hour // the usual speed follows a lasting change in about this time
	maxWeight    = 0.1           // greatest weight of one response in a known usual speed
	sameSpeed    = 0.15          // a smaller relative change is not reported

	// manyFailures in a row are a symptom of the model. A single one may come from the request.
	manyFailures = 3
	// All requests that fail within oneFailure count as one failure, because one crash ends many responses.
	oneFailure = time.Second
	// failedLately is how long the symptom outlasts the last failure, because there may be no further request for a while.
	failedLately = 30 * time.Minute
)

// Response says how the engine served one prompt.
type Response struct {
	Model  string // by its CanonicalModel
	Error  string // the engine's own error; "" on success
	Prompt int    // length in tokens; 0 if unknown
	// Tokens were generated in the time Took. Both are 0 if the engine does not report them.
	Tokens   int
	Took     time.Duration
	Together float64 // mean number of responses that the engine generated at the same time
	Tuned    bool    // the request had options that move the model, such as num_gpu; the other fields are 0
}

// models remembers how the engine's models did.
type models struct {
	mu    sync.Mutex
	known map[string]*model // by CanonicalModel
	peak  int64             // the most memory on GPUs that models took at once
}

// model is what is known about one model.
type model struct {
	digest string // "" if unknown
	usedAt time.Time

	recent    []speed // the newest last
	responses int     // number of responses whose speed was learned
	logUsual  float64 // logarithm of the usual speed
	learnedAt time.Time
	reported  cluster.Pace // the speeds that the other nodes last got
	// byConcurrency holds the usual speed while the engine generates about 1, 1.4, 2, 2.8, 4 and so on responses at once.
	byConcurrency [12]usualSpeed

	failures int // number of consecutive failures
	failedAt time.Time
	failure  cluster.Reason

	truncated cluster.Reason // the evidence for a prompt that was truncated since the last sample

	gpu gpuBaseline // how much of the model is normally in VRAM
}

type usualSpeed struct {
	responses int
	log       float64 // logarithm of the speed
}

type speed struct {
	at    time.Time
	value float64 // tokens a second
}

// NoteResponse learns from a response. It is cheap, and never blocks for long.
func (w *Watch) NoteResponse(r Response) { w.models.noteResponse(r, time.Now()) }

func (m *models) noteResponse(r Response, now time.Time) {
	// A cloud model runs on another machine.
	if cluster.CloudModel(r.Model) {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	stats := m.get(r.Model, now)
	if r.Tuned {
		stats.gpu.tunedAt = now
		return
	}

	if r.Error != "" {
		cause := causeOfError(r.Error)
		if cause != "" && now.Sub(stats.failedAt) >= oneFailure {
			stats.failures = min(stats.failures+1, manyFailures)
			stats.failedAt = now
			stats.failure = cluster.Reason{Cause: cause, Text: "the engine cannot run the model: " + shorten(r.Error, maxDetail)}
		}
		return
	}
	stats.failures = 0

	// Some engines generate eight responses as fast as one, and others generate each at an eighth of the speed. Running alone, this
	// response would have had a speed between these two bounds.
	lower := float64(r.Tokens) / r.Took.Seconds()
	upper := lower * max(1, r.Together)
	isComparable := r.Tokens >= minTokens && r.Prompt <= maxPrompt
	isPlausible := lower > 0 && upper < maxSpeed
	if isComparable && isPlausible {
		stats.learn(lower, upper, now)
	}
}

// get returns what is known of a model. If there is no room for another model, the one that was not used for the longest time is forgotten.
func (m *models) get(name string, now time.Time) *model {
	stats := m.known[name]
	if stats == nil {
		if len(m.known) >= maxModels {
			delete(m.known, m.leastRecentlyUsed())
		}
		stats = &model{}
		m.known[name] = stats
	}
	stats.usedAt = now
	return stats
}

func (m *models) leastRecentlyUsed() (oldest string) {
	for name, stats := range m.known {
		if oldest == "" || stats.usedAt.Before(m.known[oldest].usedAt) {
			oldest = name
		}
	}
	return oldest
}

// learn adds a response with the bounds of its speed. The usual speed learns from the lower bound and the current speed from the upper
// one, so an engine counts as slow only if that is beyond doubt.
func (m *model) learn(lower, upper float64, now time.Time) {
	weight := min(float64(now.Sub(m.learnedAt))/float64(forgetsIn), maxWeight)

	// Earlier responses at the same concurrency tighten the upper bound. If this response is half as fast as they were, it would
	// have had about half of the usual speed when running alone.
	concurrency := upper / lower
	bucket := int(math.Round(2 * math.Log2(concurrency)))
	if bucket < len(m.byConcurrency) {
		alike := &m.byConcurrency[bucket]
		logRatio := math.Log(lower) - alike.log
		if alike.responses >= fewResponses {
			alone := math.Exp(m.logUsual + logRatio)
			upper = min(upper, max(lower, alone))
		}
		alike.learn(logRatio, weight)
	}

	if len(m.recent) == recentResponses {
		m.recent = slices.Delete(m.recent, 0, 1)
	}
	m.recent = append(m.recent, speed{now, upper})

	// The usual speed starts as a plain mean, and then becomes a moving average.
	m.responses++
	if m.responses <= knownAfter {
		weight = 1 / float64(m.responses)
	}
	m.logUsual += (math.Log(lower) - m.logUsual) * weight
	m.learnedAt = now
}

// learn adds a response, given the logarithm of its speed relative to u. The first responses form a plain mean. Later ones only get
// the given weight, and so do much slower ones as soon as there is a first idea of the speed.
func (u *usualSpeed) learn(logRatio, weight float64) {
	keepsUp := logRatio > -2*sameSpeed
	if u.responses < fewResponses || (u.responses < knownAfter && keepsUp) {
		u.responses++
		u.log += logRatio / float64(u.responses)
	} else {
		u.log += logRatio * weight
	}
}

// paces returns the speeds of the models that were used recently.
func (m *models) paces(now time.Time) (all []cluster.Pace) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for name, stats := range m.known {
		present := stats.currentSpeed(now)
		if present == 0 {
			continue
		}

		// Far below the usual speed, a small change decides whether the engine counts as slow. So the last report is discarded,
		// which would otherwise be kept for being about the same.
		isFarBelowUsual := present < 0.7*stats.reported.Usual
		hasFallen := present < 0.95*stats.reported.Now
		if isFarBelowUsual && hasFallen {
			stats.reported.Now = 0
		}

		stats.reported.Model = name
		stats.reported.Now = stabilize(stats.reported.Now, present)
		if stats.responses >= knownAfter {
			stats.reported.Usual = stabilize(stats.reported.Usual, math.Exp(stats.logUsual))
		}
		all = append(all, stats.reported)
	}

	slices.SortFunc(all, func(a, b cluster.Pace) int { return cmp.Compare(a.Model, b.Model) })
	return all
}

// currentSpeed returns the median speed of the recent responses, but no more than the usual speed, or 0 if there are none.
func (m *model) currentSpeed(now time.Time) float64 {
	m.recent = slices.DeleteFunc(m.recent, func(s speed) bool { return now.Sub(s.at) > lastSampleMaxAge })
	for len(m.recent) > 1 && now.Sub(m.recent[0].at) > sampleMaxAge {
		m.recent = slices.Delete(m.recent, 0, 1)
	}
	if len(m.recent) == 0 {
		return 0
	}

	values := make([]float64, 0, recentResponses)
	for _, s := range m.recent {
		values = append(values, s.value)
	}
	slices.Sort(values)
	median := values[len(values)/2]

	if m.responses < knownAfter {
		return median
	}
	return min(median, math.Exp(m.logUsual))
}

// speed returns the median of the models' current speeds, each as a fraction of its usual speed. It returns NaN if none is known.
func (m *models) speed(now time.Time) float64 {
	m.mu.Lock()
	defer m.mu.Unlock()

	var fractions []float64
	for _, stats := range m.known {
		if present := stats.currentSpeed(now); present > 0 && stats.responses >= knownAfter {
			fractions = append(fractions, present/math.Exp(stats.logUsual))
		}
	}

	if len(fractions) == 0 {
		return math.NaN()
	}
	slices.Sort(fractions)
	return fractions[len(fractions)/2]
}

// stabilize returns the previously reported value if the new one is about the same, and otherwise the new one rounded to two digits.
func stabilize(reported, value float64) float64 {
	if math.Abs(value-reported) <= sameSpeed*reported {
		return reported
	}

	// unit is the place value of the second digit. One such as 0.1 is not exact as a float, but its inverse is.
	unit := math.Pow(10, math.Floor(math.Log10(value))-1)
	if unit < 1 {
		return math.Round(value*math.Round(1/unit)) / math.Round(1/unit)
	}
	return math.Round(value/unit) * unit
}

// noteFunc takes the evidence for a symptom, which may be empty. The symptom starts once there has been evidence for raiseAfter,
// and ends once there has been none for clearAfter.
type noteFunc func(class cluster.FaultClass, model string, evidence cluster.Reason, raiseAfter, clearAfter time.Duration)

// judge notes the evidence for and against the symptoms of all models.
func (m *models) judge(s sample, note noteFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()

	onGPUs := int64(0)
	loaded := map[string]cluster.Loaded{}
	for _, l := range s.engine.Loaded {
		loaded[cluster.CanonicalModel(l.Name)] = l
		onGPUs += l.VRAM
	}

	// An Ollama may report the size of a model's file as VRAM. The machine's list of GPUs already discounts that, and any other report
	// of VRAM adds a GPU to it. A GPU whose driver was updated takes no new model, but still runs the loaded ones.
	holdsModels := func(a cluster.Accelerator) bool { return a.Works() || a.Use == cluster.Used }
	lacksGPU := s.machine.Room != nil && !slices.ContainsFunc(s.machine.Accelerators, holdsModels)
	if !lacksGPU {
		m.peak = max(m.peak, onGPUs)
	}

	for name, l := range loaded {
		stats := m.get(name, s.now)
		wasReplaced := stats.digest != "" && stats.digest != l.Digest
		if wasReplaced {
			*stats = model{usedAt: s.now}
		}
		stats.digest = l.Digest
		if !lacksGPU {
			stats.gpu.learn(l, s.now)
		}
	}

	for name, stats := range m.known {
		note(cluster.PromptTruncated, name, stats.truncated, 0, truncatedLately)
		stats.truncated = cluster.Reason{}

		// Only a failure since the last sample is new evidence. A success resets the count, and so ends the symptom at once.
		var fails cluster.Reason
		clearAfter := time.Duration(0)
		if stats.failures >= manyFailures {
			clearAfter = failedLately
			if s.now.Sub(stats.failedAt) <= s.step {
				fails = stats.failure
			}
		}
		note(cluster.ModelFails, name, fails, 0, clearAfter)

		// This symptom ends quickly if the model is back on the GPU, and slowly if it is merely unloaded.
		text := ""
		clearAfter = 10 * time.Minute
		if l, isLoaded := loaded[name]; isLoaded {
			text = stats.gpu.offGPUEvidence(l, gpuState{&s.machine, onGPUs - l.VRAM, m.peak})
			if text == "" {
				clearAfter = 5 * time.Second
			}
		}
		note(cluster.OffGPU, name, cluster.Because(text), time.Minute, clearAfter)
	}
}
