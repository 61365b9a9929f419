package signals

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	maxModels = 256 // that are remembered

	recentResponses = 9
	recently        = time.Minute
	outdated        = 40 * time.Second // then only the last response counts: a slow engine gets few new prompts
	minTokens       = 16               // of a response whose speed counts
	maxPrompt       = 4096
	knownAfter      = 20            // responses after which the usual speed is known
	fewResponses    = 3             // that give a first idea of a speed
	forgetsIn       = 6 * time.Hour // the usual speed follows a lasting change in about this time
	sameSpeed       = 0.15          // a smaller change is not reported

	// manyFailures in a row are a symptom of the model. A single one may come from the request.
	manyFailures = 3
	oneFailure   = time.Second // all requests that fail within this time count as one failure, because one crash ends many responses
	failedLately = 30 * time.Minute
)

// Response says how the engine served one prompt.
type Response struct {
	Model  string // by its CanonicalModel
	Error  string // the engine's own error; "" on success
	Prompt int    // tokens; 0: not known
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

type model struct {
	digest string // "": not known
	usedAt time.Time

	recent    []speed // the newest last
	responses int     // whose speed was learned
	usual     float64 // logarithm of the tokens a second
	learned   time.Time
	told      cluster.Pace
	// beside holds the usual speed while the engine generates about 1, 1.4, 2, 2.8, 4 and so on responses at once.
	beside [12]usualSpeed

	failures int // in a row
	failedAt time.Time
	failure  cluster.Reason

	truncated cluster.Reason // the evidence for a prompt that was truncated since the last sample

	place place
}

type usualSpeed struct {
	responses int
	log       float64 // of the tokens a second
}

type speed struct {
	at    time.Time
	value float64 // tokens a second
}

// NoteResponse learns from a response. It is cheap, and never blocks for long.
func (w *Watch) NoteResponse(a Response) { w.models.noteResponse(a, time.Now()) }

func (m *models) noteResponse(a Response, now time.Time) {
	if cluster.CloudModel(a.Model) {
		return // the model ran on another machine
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	of := m.get(a.Model, now)
	if a.Tuned {
		of.place.tuned = now
		return
	}
	switch cause := causeOfError(a.Error); {
	case a.Error == "":
		of.failures = 0
	case cause != "" && now.Sub(of.failedAt) >= oneFailure:
		of.failures, of.failedAt = min(of.failures+1, manyFailures), now
		of.failure = cluster.Reason{Cause: cause, Text: "the engine cannot run the model: " + shorten(a.Error, 160)}
	}
	// Some engines generate eight responses as fast as one, and others generate each at an eighth of the speed. Running alone, this
	// response would have had a speed between these two bounds.
	least := float64(a.Tokens) / a.Took.Seconds()
	most := least * max(1, a.Together)
	// Responses to long prompts do not count, because a longer prompt makes each token slower.
	if a.Error == "" && a.Tokens >= minTokens && a.Prompt <= maxPrompt && least > 0 && most < 1e6 {
		of.learn(least, most, now)
	}
}

// get returns what is known of a model. If there is no room for another model, the one that was not used for the longest time is forgotten.
func (m *models) get(name string, now time.Time) *model {
	of := m.known[name]
	if of == nil {
		if len(m.known) >= maxModels {
			oldest := ""
			for name, other := range m.known {
				if oldest == "" || other.usedAt.Before(m.known[oldest].usedAt) {
					oldest = name
				}
			}
			delete(m.known, oldest)
		}
		of = &model{}
		m.known[name] = of
	}
	of.usedAt = now
	return of
}

// learn adds a response with the bounds of its speed. The usual speed learns from the lower bound and the current speed from the upper
// one, so an engine counts as slow only if that is beyond doubt.
func (m *model) learn(least, most float64, now time.Time) {
	if len(m.recent) == recentResponses {
		m.recent = slices.Delete(m.recent, 0, 1)
	}
	weight := min(float64(now.Sub(m.learned))/float64(forgetsIn), 0.1)
	if i := int(math.Round(2 * math.Log2(most/least))); i < len(m.beside) {
		alike := &m.beside[i] // earlier responses at the same concurrency show what that concurrency costs
		differs := math.Log(least) - alike.log
		if alike.responses >= fewResponses {
			most = min(most, max(least, math.Exp(m.usual+differs)))
		}
		if alike.responses < fewResponses || (alike.responses < knownAfter && differs > -2*sameSpeed) {
			alike.responses++
			alike.log += differs / float64(alike.responses)
		} else {
			alike.log += differs * weight
		}
	}
	m.recent = append(m.recent, speed{now, most})
	m.responses++
	if m.responses <= knownAfter {
		weight = 1 / float64(m.responses)
	}
	m.usual += (math.Log(least) - m.usual) * weight
	m.learned = now
}

// paces returns the speeds of the models that were used recently.
func (m *models) paces(now time.Time) (all []cluster.Pace) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, of := range m.known {
		present := of.present(now)
		if present == 0 {
			continue
		}
		if present < 0.7*of.told.Usual && present < 0.95*of.told.Now {
			of.told.Now = 0 // here a small change decides whether the engine counts as slow
		}
		of.told.Model, of.told.Now = name, steady(of.told.Now, present)
		if of.responses >= knownAfter {
			of.told.Usual = steady(of.told.Usual, math.Exp(of.usual))
		}
		all = append(all, of.told)
	}
	slices.SortFunc(all, func(a, b cluster.Pace) int { return cmp.Compare(a.Model, b.Model) })
	return all
}

// present returns the median speed of the recent responses, but no more than the usual speed, or 0 if there are none.
func (m *model) present(now time.Time) float64 {
	m.recent = slices.DeleteFunc(m.recent, func(s speed) bool { return now.Sub(s.at) > recently })
	for len(m.recent) > 1 && now.Sub(m.recent[0].at) > outdated {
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
	if m.responses < knownAfter {
		return values[len(values)/2]
	}
	return min(values[len(values)/2], math.Exp(m.usual))
}

// speed returns the present speed of the models as a part of their usual speed: the median, or NaN if it is not known.
func (m *models) speed(now time.Time) float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	var parts []float64
	for _, of := range m.known {
		if present := of.present(now); present > 0 && of.responses >= knownAfter {
			parts = append(parts, present/math.Exp(of.usual))
		}
	}
	if len(parts) == 0 {
		return math.NaN()
	}
	slices.Sort(parts)
	return parts[len(parts)/2]
}

// steady returns the previously reported value if the new one is about the same, and otherwise the new one rounded to two digits.
func steady(told, value float64) float64 {
	if math.Abs(value-told) <= sameSpeed*told {
		return told
	}
	unit := math.Pow(10, math.Floor(math.Log10(value))-1)
	if unit < 1 { // 1/unit is exact, unit is not
		return math.Round(value*math.Round(1/unit)) / math.Round(1/unit)
	}
	return math.Round(value/unit) * unit
}

// judge notes the evidence for and against the symptoms of all models.
func (m *models) judge(s sample, note func(class cluster.FaultClass, model string, evidence cluster.Reason, begins, ends time.Duration)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	onGPUs := int64(0)
	loaded := map[string]cluster.Loaded{}
	for _, l := range s.engine.Loaded {
		loaded[cluster.CanonicalModel(l.Name)] = l
		onGPUs += l.VRAM
	}
	m.peak = max(m.peak, onGPUs)
	for name, l := range loaded {
		of := m.get(name, s.now)
		if of.digest != "" && of.digest != l.Digest { // the name now stands for another model
			*of = model{usedAt: s.now}
		}
		of.digest = l.Digest
		of.place.learn(l, s.now)
	}
	for name, of := range m.known {
		note(cluster.PromptTruncated, name, of.truncated, 0, truncatedLately)
		of.truncated = cluster.Reason{}

		var fails cluster.Reason
		ends := time.Duration(0)
		if of.failures >= manyFailures {
			ends = failedLately // there may be no further request for a while
			if s.now.Sub(of.failedAt) <= s.step {
				fails = of.failure
			}
		}
		note(cluster.ModelFails, name, fails, 0, ends)

		text, ends := "", 10*time.Minute
		if l, is := loaded[name]; is {
			text = of.place.slipped(l, gpusNow{&s.machine, onGPUs - l.VRAM, m.peak})
			if text == "" {
				ends = 5 * time.Second
			}
		}
		note(cluster.OffGPU, name, cluster.Because(text), time.Minute, ends)
	}
}
