package main

import (
	"net/http"
	"os"
	"strings"
	"time"
)

// While the file SCRIPTED_GATE exists, the runner holds each prompt that has one of these words. So a test fixes the order in which
// requests arrive, whatever the machine's load. The value is the number of tokens that are sent before.
var gateWords = map[string]int{"HOLDPREFILL": 0, "HOLDTOKENS": 2}

// prefillTime is about the least that a real model needs for its first token. Without it, a response could end before the node has
// heard of the end of the one for whose slot it has waited, and the two would seem to have run in parallel.
const prefillTime = 100 * time.Millisecond

// holdLoad holds the one load that finds the file SCRIPTED_GATE.load, and removes that file.
func (s *server) holdLoad() {
	if os.Remove(os.Getenv("SCRIPTED_GATE")+".load") == nil {
		s.awaitGate(func() bool { return true })
	}
}

// holdResponse is called before each token of a response.
func (s *server) holdResponse(w http.ResponseWriter, prompt string, sent int) {
	if sent == 0 {
		time.Sleep(prefillTime)
	}
	for word, tokens := range gateWords {
		if sent != tokens || !strings.Contains(prompt, word) {
			continue
		}
		// Ollama ignores empty lines, and writing one shows whether it has left.
		s.awaitGate(func() bool {
			_, err := w.Write([]byte("\n"))
			return err == nil && http.NewResponseController(w).Flush() == nil
		})
	}
}

func (s *server) awaitGate(isWanted func() bool) {
	isClosed := func() bool {
		_, err := os.Stat(os.Getenv("SCRIPTED_GATE"))
		return err == nil
	}
	if !isClosed() {
		return
	}

	s.record(entry{Event: "held"})
	for isClosed() && isWanted() {
		time.Sleep(50 * time.Millisecond)
	}
}
