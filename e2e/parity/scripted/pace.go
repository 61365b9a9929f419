package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/gjson"
)

const (
	referenceBytes   = 4.63e9 // of the weights whose load time is given: an 8B model
	cpuSlowdown      = 6      // of a layer that does not fit on the GPU
	embeddingSpeedup = 5      // over the prefill of a chat model
	prefillBatch     = 512
	cachedPrompts    = 8
)

// pace makes the runner take as long as a real one, for benchmarks. Slots do not slow each other down.
type pace struct {
	loadedAt            time.Time
	prefill, generation float64 // tokens per second

	mu       sync.Mutex
	cpuShare float64    // of the layers, on a machine with a GPU
	cache    [][]string // the tokens of the latest prompts and their responses
}

// newPace reads SCRIPTED_PACE: the seconds for a load, and the tokens per second of prefill and generation. It returns nil if that is not set.
func newPace(weights string) *pace {
	setting := os.Getenv("SCRIPTED_PACE")
	if setting == "" {
		return nil
	}

	p := &pace{}
	var loadSeconds float64
	if _, err := fmt.Sscan(setting, &loadSeconds, &p.prefill, &p.generation); err != nil {
		log.Fatal("read SCRIPTED_PACE: ", err)
	}
	file, err := os.Stat(weights)
	if err != nil {
		log.Fatal(err)
	}
	p.loadedAt = time.Now().Add(seconds(loadSeconds * float64(file.Size()) / referenceBytes))
	return p
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

var offloaded = regexp.MustCompile(`offloaded (\d+)/(\d+) layers to GPU`)

// Write passes the real server's log on, and learns from it how much of the model is on the GPU.
func (p *pace) Write(text []byte) (int, error) {
	hasGPU := os.Getenv("GGML_BACKEND_PATH") != ""
	if found := offloaded.FindStringSubmatch(string(text)); found != nil && hasGPU {
		p.mu.Lock()
		// A draft model logs its own layers afterwards, and they are all on the GPU.
		p.cpuShare = max(p.cpuShare, 1-float64(number(found[1]))/float64(number(found[2])))
		p.mu.Unlock()
	}
	return os.Stderr.Write(text)
}

// number returns 0 for an empty text.
func number(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}

// timeFor returns how long some tokens take at a rate.
func (p *pace) timeFor(tokens int, rate float64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return seconds(float64(tokens) / rate * (1 + (cpuSlowdown-1)*p.cpuShare))
}

// cached returns how many of a prompt's tokens need no prefill. The last one always does.
func (p *pace) cached(prompt []string) (longest int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, old := range p.cache {
		common := 0
		for common < min(len(old), len(prompt)-1) && old[common] == prompt[common] {
			common++
		}
		longest = max(longest, common)
	}
	return longest
}

func (p *pace) remember(tokens []string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A conversation's turn replaces its previous one.
	isContinued := func(old []string) bool { return len(old) <= len(tokens) && slices.Equal(old, tokens[:len(old)]) }
	p.cache = append(slices.DeleteFunc(p.cache, isContinued), tokens)
	p.cache = p.cache[max(len(p.cache)-cachedPrompts, 0):]
}

// completeAtPace streams the response to an accepted prompt. Each step has a deadline, so a late wake-up does not delay the later ones.
func (s *server) completeAtPace(ctx context.Context, w http.ResponseWriter, q gjson.Result, text string) {
	p := s.pace
	prompt := split(text)
	response := orderedResponse(text)
	limit := s.window - len(prompt)
	if asked := int(q.Get("n_predict").Int()); asked > 0 {
		limit = min(limit, asked)
	}
	stop := "eos"
	if limit < len(response) {
		response = response[:limit]
		stop = "limit"
	}

	began := time.Now()
	cached := p.cached(prompt)
	if s.twin != nil {
		cached = s.twin.complete(s.encode(text), s.encode(strings.Join(response, "")), stop == "limit")
	}
	known := prompt[:cached]
	defer func() { p.remember(known) }()

	for len(known) < len(prompt) && ctx.Err() == nil {
		known = prompt[:min(len(known)+prefillBatch, len(prompt))]
		time.Sleep(time.Until(began.Add(p.timeFor(len(known)-cached, p.prefill))))
	}
	s.record(entry{Event: "prefill", Tokens: len(known) - cached})

	prefilled := time.Now()
	if s.twin != nil { // the time that the twin took is no part of the simulation, so the first tokens make up for it
		prefilled = began.Add(p.timeFor(len(known)-cached, p.prefill))
	}
	for sent, token := range response {
		if ctx.Err() != nil {
			return
		}
		sendEvent(w, object{"content": token, "stop": false})
		_ = http.NewResponseController(w).Flush() // ctx ends if Ollama has left
		known = append(known, split(token)...)
		time.Sleep(time.Until(prefilled.Add(p.timeFor(sent+1, p.generation))))
	}

	sendEvent(w, object{"content": "", "stop": true, "stop_type": stop, "timings": object{
		"cache_n": cached, "prompt_n": len(prompt) - cached, "prompt_ms": prefilled.Sub(began).Seconds() * 1e3,
		"predicted_n": len(response), "predicted_ms": time.Since(prefilled).Seconds() * 1e3,
	}})
}

var order = regexp.MustCompile(`WORDS=(\d+) CALL=(\d+)`)

// orderedResponse obeys the last "WORDS=n CALL=m" of a prompt: it returns n words, and unless m is 0 a tool call with m words.
func orderedResponse(text string) []string {
	orders := order.FindAllStringSubmatch(text, -1)
	if orders == nil { // a node's own prompt, such as a speed probe
		return distinctWords(100)
	}

	last := orders[len(orders)-1]
	whole := distinctWords(number(last[1]))
	if arguments := distinctWords(number(last[2])); len(arguments) > 0 {
		opening := []string{"<tool_call>", `{"name":"write","arguments":{"text":"`}
		whole = slices.Concat(whole, opening, arguments, []string{`"}}`, "</tool_call>"})
	}
	return restOf(whole, text)
}

func distinctWords(count int) (words []string) {
	for i := range count {
		words = append(words, fmt.Sprintf(" w%c%c", 'a'+i/26%26, 'a'+i%26))
	}
	return words
}
