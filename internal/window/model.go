package window

import (
	"cmp"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// viewLag is how long after a load the engine's list may still show the model as it was.
	viewLag = 2 * time.Second
	// forgetsAfter is how long an unloaded model's default window counts.
	forgetsAfter = time.Hour
	// remembersFor is how long a window that did not fit is not tried again.
	remembersFor = 6 * time.Hour

	// A program that uses the engine directly reloads a model with its own window. After maxSetbacks of those, each within
	// setbacksWithin of the last, the model does not grow for firstPause. Each further pause is four times as long.
	maxSetbacks              = 3
	setbacksWithin           = 30 * time.Minute
	firstPause, longestPause = 30 * time.Minute, cluster.PerDay
)

// model is what is known of a model in the engine. Its names share one process there, which is listed under the name that has
// loaded it. All windows are in tokens, and 0 means unknown.
type model struct {
	digest   string
	names    map[string]int // by CanonicalModel, each with its default window as the engine's status has it
	listedAs string         // the CanonicalModel of the name under which it is loaded
	trained  int            // the largest window that it supports
	told     int            // its default window as the engine last showed it, perhaps before a restart
	base     int            // its default window, as the running engine has shown it
	usedAt   time.Time

	tokens    int    // of the window that is loaded, or will be for the requests that were sent
	options   uint64 // of the last request
	listed    bool   // the engine has listed that window
	grown     bool   // the Sizer has chosen it
	goesBack  bool   // it has not stood, and the next request reloads the model
	peak      int    // the grown window that the engine has listed last; only another program replaces it with a smaller one
	listedAt  int    // the largest window that the engine has ever listed
	loads     int    // requests that load the model, and have no response yet
	loadedAt  time.Time
	expiresAt time.Time

	open   int     // Choices that have not ended
	growth *growth // for which later requests wait

	wholeAt int // the largest window with which it was wholly on the GPU
	splitAt int // the smallest one with which it was not

	most      int // it must not grow further before mostUntil
	mostUntil time.Time
	setbacks  int
	setbackAt time.Time
	pause     time.Duration
}

func newModel(held cluster.Model) *model {
	trained := int(gjson.GetBytes(held.Tags, "details.context_length").Int())
	if trained <= 0 && held.Footprint != nil {
		trained = held.Footprint.Context
	}
	trained = min(max(trained, 0), largestSetting)
	return &model{digest: held.Digest, names: map[string]int{}, trained: trained}
}

// modelOf returns what is known of a replica. The caller holds the lock.
func (s *Sizer) modelOf(held cluster.Model) *model {
	m := s.models[held.Digest]
	if m == nil {
		m = newModel(held)
		s.models[held.Digest] = m
	}
	m.addName(held)
	return m
}

// addName notes a name of the model, and returns its CanonicalModel.
func (m *model) addName(held cluster.Model) string {
	name := cluster.CanonicalModel(held.Name)
	if _, known := m.names[name]; !known {
		m.names[name], m.told = held.Context, cmp.Or(m.told, held.Context)
	}
	return name
}

// loadedIn returns the model from the engine's list of loaded models.
func (m *model) loadedIn(t cluster.Target) (cluster.Loaded, bool) {
	for _, l := range t.Loaded {
		if held, _ := t.Model(cluster.CanonicalModel(l.Name)); held.Digest == m.digest {
			return l, true
		}
	}
	return cluster.Loaded{}, false
}

// noteTold takes the default window that the engine's status has for a name. If that changes, the engine has just shown it.
func (m *model) noteTold(held cluster.Model) {
	if name, tokens := m.addName(held), held.Context; tokens > 0 && tokens != m.names[name] {
		m.names[name], m.told, m.base = tokens, tokens, tokens
	}
}

// follow reads the engine's list of loaded models, unless a request has just made that outdated.
func (s *Sizer) follow(m *model, t cluster.Target, now time.Time) {
	loaded, isLoaded := m.loadedIn(t)
	if isLoaded {
		m.listedAs = cluster.CanonicalModel(loaded.Name)
	}
	if m.base == 0 && loaded.ContextLength == m.told {
		m.base = m.told
	}
	switch {
	case !isLoaded && now.After(m.expiresAt):
		m.peak = 0
	case isLoaded && loaded.ContextLength < m.peak && loaded.ContextLength != m.tokens:
		m.peak = 0
		s.setBack(m, now)
	case isLoaded && m.grown && loaded.ContextLength == m.tokens:
		m.peak, m.expiresAt = m.tokens, loaded.ExpiresAt
	}
	m.listedAt = max(m.listedAt, loaded.ContextLength)
	if m.isChanging(now) {
		m.listed = m.listed || isLoaded && loaded.ContextLength == m.tokens
		return
	}
	m.grown = m.grown && loaded.ContextLength == m.tokens
	m.tokens, m.listed = loaded.ContextLength, isLoaded
	if isLoaded {
		m.see(t, loaded, now)
	}
}

// isChanging reports whether a request has made the engine's list outdated.
func (m *model) isChanging(now time.Time) bool { return m.loads > 0 || now.Sub(m.loadedAt) < viewLag }

// keepAlive returns Choice.KeepAlive.
func (m *model) keepAlive(now time.Time) time.Duration {
	const usual = 5 * time.Minute
	switch left := m.expiresAt.Sub(now); {
	case left > pinnedFor:
		return -1
	case left > usual:
		return left
	}
	return 0
}

// see notes where the loaded model lies.
func (m *model) see(t cluster.Target, loaded cluster.Loaded, now time.Time) {
	m.expiresAt, m.usedAt = loaded.ExpiresAt, now
	switch tokens := loaded.ContextLength; {
	case isSplit(t, loaded):
		if m.splitAt == 0 || tokens < m.splitAt {
			m.splitAt = tokens
		}
		if tokens <= m.wholeAt { // something else takes the GPU's memory now
			m.wholeAt = 0
		}
	case loaded.VRAM > 0:
		m.wholeAt = max(m.wholeAt, tokens)
		if tokens >= m.splitAt {
			m.splitAt = 0
		}
	}
}

// isSplit reports whether a loaded model uses the CPU although the machine has a GPU.
func isSplit(t cluster.Target, loaded cluster.Loaded) bool {
	return loaded.VRAM < loaded.Size && (loaded.VRAM > 0 || t.Machine().Accelerated())
}

// setBack counts a reload by another program, and stops the growth if the two would take turns.
func (s *Sizer) setBack(m *model, now time.Time) {
	if now.Sub(m.setbackAt) > setbacksWithin+m.pause {
		m.setbacks, m.pause = 0, 0
	}
	m.setbacks, m.setbackAt = m.setbacks+1, now
	if m.setbacks < maxSetbacks {
		return
	}
	m.pause = min(max(4*m.pause, firstPause), longestPause)
	m.restrict(0, now.Add(m.pause))
	s.deps.Log.Warn("a program that uses Ollama directly keeps reloading a model, so its context window will not grow for a while: "+
		"point that program at OllamaMax", "model", m.listedAs, "for", m.pause)
	s.deps.Changed()
}

// restrict limits the model's growth for a while.
func (m *model) restrict(most int, until time.Time) { m.most, m.mostUntil = most, until }

// expire ends a restriction whose time is over, and reports whether it has.
func (m *model) expire(now time.Time) bool {
	over := !m.mostUntil.IsZero() && now.After(m.mostUntil)
	if over {
		m.mostUntil = time.Time{}
	}
	return over
}

// isIdle reports whether all that is known of the model may be forgotten.
func (m *model) isIdle(now time.Time) bool {
	return m.open == 0 && m.mostUntil.IsZero() && now.Sub(m.usedAt) > forgetsAfter
}

// useOptions notes the options of a request. With other ones the engine reloads the model, which may then lie elsewhere.
func (m *model) useOptions(options uint64) {
	if options != m.options {
		m.options, m.tokens, m.wholeAt, m.splitAt = options, 0, 0, 0
	}
}

// mayShare reports whether a request that wishes for a window gets the loaded one. That must be larger, and no slower. A window
// beyond most, which may well fail to load, must have been listed.
func (m *model) mayShare(wish, most int) bool {
	spilled := m.splitAt > wish && m.tokens >= m.splitAt
	return wish > 0 && m.tokens > wish && !spilled && (m.listed || m.tokens <= most)
}

func (m *model) beginLoad(tokens int, grown bool) {
	m.loads++
	m.tokens, m.grown, m.listed, m.goesBack = tokens, grown, false, false
	if !grown {
		m.peak = 0
	}
}

func (m *model) endLoad(loaded bool, now time.Time) {
	m.loads--
	m.loadedAt = now
	if !loaded { // the engine's list knows better
		m.loadedAt, m.grown = time.Time{}, false
	}
}
