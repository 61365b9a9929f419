package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"
)

const (
	referenceBytes   = 4.63e9 // of the weights whose load time is given: an 8B model
	cpuSlowdown      = 6      // of a layer that does not fit on the GPU
	embeddingSpeedup = 5      // over the prefill of a chat model
	prefillBatch     = 2048   // tokens in one step
	contention       = 0.5    // with n streams, each token takes n to this power times as long
	cachedPrompts    = 8
)

// pace makes the runner take as long as a real one, for benchmarks. Its slots share one
// batch: they slow each other down, and each step of a prefill holds up all streams.
type pace struct {
	loadedAt            time.Time
	prefill, generation float64 // tokens per second

	prefilling sync.Mutex                // prompts are processed one after the other
	stepEnds   atomic.Pointer[time.Time] // of the latest step of a prefill
	streams    atomic.Int32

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
	p.stepEnds.Store(new(time.Time))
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

// process waits for its turn, and processes a prompt until it is complete or its client has left.
// It returns how many tokens were cached before, and how many are cached afterwards.
func (p *pace) process(ctx context.Context, prompt []string) (cached, processed int) {
	p.prefilling.Lock()
	defer p.prefilling.Unlock()

	began := time.Now()
	cached = p.cached(prompt)
	for processed = cached; processed < len(prompt) && ctx.Err() == nil; {
		processed = min(processed+prefillBatch, len(prompt))
		ends := began.Add(p.timeFor(processed-cached, p.prefill))
		p.stepEnds.Store(&ends)
		time.Sleep(time.Until(ends))
	}

	// llama.cpp can copy a prefix from a slot that is still generating.
	p.remember(prompt[:processed])
	return cached, processed
}

// nextToken returns when a stream's next token is due.
func (p *pace) nextToken(last time.Time) time.Time {
	if stepEnds := *p.stepEnds.Load(); stepEnds.After(last) {
		last = stepEnds
	}
	slowdown := math.Pow(float64(p.streams.Load()), contention)
	return last.Add(p.timeFor(1, p.generation/slowdown))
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
	cached, processed := p.process(ctx, prompt)
	s.record(entry{Event: "prefill", Tokens: processed - cached})
	known := slices.Clone(prompt[:processed])
	defer func() { p.remember(known) }()

	p.streams.Add(1)
	defer p.streams.Add(-1)
	prefilled := time.Now()
	due := prefilled
	for _, token := range response {
		if ctx.Err() != nil {
			return
		}
		sendEvent(w, object{"content": token, "stop": false})
		_ = http.NewResponseController(w).Flush() // ctx ends if Ollama has left
		known = append(known, split(token)...)
		due = p.nextToken(due)
		time.Sleep(time.Until(due))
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
