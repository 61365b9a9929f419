package gateway

import (
	"errors"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// reportEnd calls Deps.NoteRequest. That also covers clients that do not stream, because their responses are aggregated from streams.
func (j *job) reportEnd() {
	if j.g.deps.NoteRequest == nil || j.req.PromptBytes == 0 {
		return
	}

	var garbageFrom cluster.EngineID
	if s := j.stream; s != nil {
		// A model's parser may hold all the tokens back, so that only Ollama's error shows the repetition.
		repeatedUnseen := s.pieces == 0 && j.cause != nil && errors.Is(j.cause.err, errRepeats)
		if repeatedUnseen || cluster.IsGarbage(s.pieces, s.repeats, s.engineReason) {
			garbageFrom = s.from.target.ID()
		}
	}
	j.g.deps.NoteRequest(j.req.Key(), garbageFrom)
}
