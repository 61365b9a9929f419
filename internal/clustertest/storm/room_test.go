package storm_test

import "time"

// This file says which conversations a machine can hold. It uses only the plan and the storm's own games, and nothing that a node reports.

const (
	defaultWindow = 4096

	weightBytes    = 2 << 30 // of each model that generates
	bytesPerToken  = 128 << 10
	embeddingBytes = 200 << 20
)

// game is the VRAM that another program takes, from a time until the machine's next game.
type game struct {
	began time.Time
	bytes int64
}

// fitsOn tells whether a node can resume a conversation. One that was truncated anyway may be truncated again. But a stream that may have
// to be regenerated needs the same prompt, and so the same window.
func (x *exchange) fitsOn(m *member) bool {
	const tokensPerTurn, lastTurn = 1000, 200
	if x.cutTo == 0 {
		return x.turns*tokensPerTurn+lastTurn < m.largestWindow(x)
	}
	mayBeRegenerated := x.stream && (x.json || x.tools)
	return !mayBeRegenerated || m.largestWindow(x) == x.cutTo
}

// largestWindow returns the context window that fits on a node's GPU during a request, without evicting the other models.
func (m *member) largestWindow(x *exchange) int {
	const (
		buffers     = 64 << 20
		driver      = 256 << 20 // for each loaded model
		spare       = 1 << 30   // what llama.cpp leaves free
		otherModels = weightBytes + defaultWindow*bytesPerToken + embeddingBytes + buffers + 2*driver
		step        = 1024
	)

	// Ollama loads a further model only into four fifths of the free VRAM.
	free := m.gpu.vram<<30 - m.takenDuring(x) - otherModels
	usable := min(free*4/5, free-driver-spare)
	tokens := int((usable - weightBytes - buffers) / bytesPerToken)
	return min(max(tokens/step*step, defaultWindow), m.gpu.maxWindow)
}

// takenDuring returns the most VRAM that a game has taken during a request.
func (m *member) takenDuring(x *exchange) (bytes int64) {
	for _, g := range m.games {
		if g.began.Before(x.began) {
			bytes = g.bytes
		} else if x.ended.IsZero() || g.began.Before(x.ended) {
			bytes = max(bytes, g.bytes)
		}
	}
	return bytes
}

func (s *storm) startGame(m *member, bytes int64) {
	m.Engine.TakeVRAM(bytes)
	s.mu.Lock()
	defer s.mu.Unlock()
	m.games = append(m.games, game{time.Now(), bytes})
}
