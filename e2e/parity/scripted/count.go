package main

import (
	"net/http"
	"os"
	"strings"
	"time"
)

// numbers is the response to a prompt with the word COUNT. Each is one token.
var numbers = []string{"Uno", " dos", " tres", " cuatro", " cinco", " seis", " siete", " ocho"}

// heldNumber is not sent while the file SCRIPTED_HOLD exists. So a test decides how long a response runs, whatever the machine's load.
const heldNumber = " cuatro"

// countOn returns the numbers that follow those at the end of a prompt.
func countOn(text string) []string {
	for done := len(numbers); done > 0; done-- {
		if strings.HasSuffix(text, strings.Join(numbers[:done], "")) {
			return numbers[done:]
		}
	}
	return numbers
}

// holdBefore sends what the response has so far, and waits until the next word may be sent.
func holdBefore(w http.ResponseWriter, word string) {
	if word != heldNumber {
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
