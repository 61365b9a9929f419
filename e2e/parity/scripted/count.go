package main

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
)

// numbers is the response to a prompt with the word COUNT. Each is one token.
var numbers = []string{"Uno", " dos", " tres", " cuatro", " cinco", " seis", " siete", " ocho"}

// These words are not sent while the file SCRIPTED_HOLD exists. So a test decides how long a response runs, whatever the machine's load.
// The model thinks heldThought only if the prompt has the word PONDER.
const (
	heldNumber  = " cuatro"
	heldThought = " deeply"
)

// count returns the tokens with which the model goes on after a prompt with the word COUNT. The prompt may end with a part of the response.
func count(text string, hasGrammar bool) []string {
	const openingJSON = `{"path":"`
	whole := numbers
	if hasGrammar || strings.Contains(text, openingJSON) {
		whole = slices.Concat(split(openingJSON), numbers, split(`"}`))
	}

	thoughts := []string{"Let", " me", " think", " about", " it"}
	if strings.Contains(text, "PONDER") {
		thoughts[3] = heldThought
	}
	qwenThinks := strings.Contains(text, "assistant\n<think>\n") && !strings.Contains(text, "</think>")
	gemmaThinks := strings.Contains(text, "<|think|>") && !strings.Contains(text, "<channel|>") && !strings.Contains(text, numbers[0])
	switch {
	case qwenThinks:
		whole = slices.Concat(thoughts, []string{"\n</think>\n\n"}, whole)
	case gemmaThinks:
		whole = slices.Concat([]string{"<|channel>thought\n"}, thoughts, []string{"\n<channel|>"}, whole)
	}

	return restOf(whole, text)
}

// restOf returns the tokens of a response that follow those with which the prompt ends.
func restOf(whole []string, text string) []string {
	for done := len(whole); done > 0; done-- {
		if strings.HasSuffix(text, strings.Join(whole[:done], "")) {
			return whole[done:]
		}
	}
	return whole
}

// holdBefore sends what the response has so far, and waits until the next word may be sent.
func holdBefore(w http.ResponseWriter, word string) {
	if word != heldNumber && word != heldThought {
		return
	}
	_ = http.NewResponseController(w).Flush() // Ollama may have left
	for {
		if _, err := os.Stat(os.Getenv("SCRIPTED_HOLD")); err != nil {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
