package gateway

import (
	"errors"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// reportEnd tells Deps.NoteRequest that a prompt has ended, and whether its response was garbage: one token, repeated again and again.
// That also covers clients that do not stream, as far as their responses are aggregated from streams.
func (j *job) reportEnd() {
	if j.g.deps.NoteRequest == nil || j.req.PromptBytes == 0 {
		return
	}

	var garbageFrom cluster.EngineID
	if s := j.stream; s != nil {
		// A model's parser may hold all the tokens back, so that only Ollama's error shows the repetition.
		repeatedUnseen := s.tokens == 0 && j.cause != nil && errors.Is(j.cause.err, errRepeats)
		if repeatedUnseen || cluster.IsGarbage(s.tokens, s.repeats, s.engineReason) {
			garbageFrom = s.current.target.ID()
		}
	}
	j.g.deps.NoteRequest(j.req.Key(), garbageFrom)
}
