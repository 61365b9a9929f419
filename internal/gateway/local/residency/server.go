package residency

import (
	"cmp"
	"slices"
	"time"
)

// DefaultKeepAlive is that of an Ollama without settings.
const DefaultKeepAlive = 5 * time.Minute

// server is what loads have shown of Ollama's settings, which no route reports. 0 means unknown.
type server struct {
	keepAlive  time.Duration // OLLAMA_KEEP_ALIVE
	mostLoaded int           // OLLAMA_MAX_LOADED_MODELS is at least this
}

// defaultKeepAlive returns the server's keep-alive, or a guess.
func (s server) defaultKeepAlive() time.Duration { return cmp.Or(s.keepAlive, DefaultKeepAlive) }

// ServerKeepAlive returns OLLAMA_KEEP_ALIVE, or 0 if it is unknown.
func (s *State) ServerKeepAlive() time.Duration { return s.server.keepAlive }

func (e KeepAliveSeen) apply(s *State, _ time.Time) {
	// A stop or another call's keep_alive has replaced the server's.
	if s.find(e.Key).sent != 0 {
		return
	}

	// A model that is gone at once may have been evicted for another call. It surely was if Ollama has kept a model since its start.
	mayBeEvicted := s.calls > 1 || s.server.keepAlive != 0
	if e.KeepAlive != AtOnce || !mayBeEvicted {
		s.server.keepAlive = e.KeepAlive
	}
}

func (s *State) loaded() []*runner {
	return slices.DeleteFunc(slices.Clone(s.runners), func(r *runner) bool { return !r.isListed() })
}

// IsPinned reports whether somebody has asked to keep a runner for ever. A server-wide keep-alive pins nothing.
func (s *State) IsPinned(key string) bool { return s.isPinned(s.find(key)) }

func (s *State) isPinned(r *runner) bool {
	return s.wantedBy(r) == Forever && s.server.keepAlive != Forever
}

// mayBeFullOfPins reports whether one more model might evict a pinned one, because Ollama limits the number of loaded models.
func (s *State) mayBeFullOfPins() bool {
	loaded := s.loaded()
	isUnpinned := func(r *runner) bool { return !s.isPinned(r) }
	return len(loaded) >= max(s.server.mostLoaded, 1) && !slices.ContainsFunc(loaded, isUnpinned)
}
