// Command scripted stands in for llama-server below a real Ollama, and records what reaches the model. It computes nothing.
//
// It appends a line of JSON to the file SCRIPTED_LOG for each load, tokenized text and accepted prompt. Like the real server, it
// refuses a prompt that does not fit its context window. SCRIPTED_ROOM limits a window that Ollama leaves open; see window.go.
//
// With SCRIPTED_REAL, it first starts that llama-server with the same arguments. The real one only takes memory, fits the
// window, and tells Ollama where the model is loaded. Models that are kept off the GPU get none, nor do embedding models without a pace.
//
// With SCRIPTED_PACE, loads and tokens take time, and the prompt sets the length of the response; see pace.go.
package main

import (
	"bytes"
	"encoding/json"
	"log"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"
)

func main() {
	args := os.Args[1:]
	port, realServer := argument(args, "--port"), os.Getenv("SCRIPTED_REAL")
	runsModel := port != "" && argument(args, "--model") != ""
	switch {
	case !runsModel && realServer != "": // Ollama looks for GPUs
		log.Fatal(become(realServer, args))
	case !runsModel:
		return
	}
	file, err := os.OpenFile(os.Getenv("SCRIPTED_LOG"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", port)) // at once, before another program takes the port
	if err != nil {
		log.Fatal(err)
	}

	weights, isEmbedder := argument(args, "--model"), slices.Contains(args, "--embedding")
	s := &server{
		window: windowFor(args), isFitted: isFitted(args), sharesCache: sharesCache(args),
		isClassifier: isEmbedder && bytes.Contains(headerOf(weights), []byte(".classifier.output_labels")),
		log:          json.NewEncoder(file), pieces: map[int]string{}, pace: newPace(weights),
	}
	s.record(entry{Event: "load", Weights: weights, GPULayers: argument(args, "-ngl")})
	s.holdLoad()

	if realServer == "" || argument(args, "--device") == "none" || (isEmbedder && s.pace == nil) {
		log.Print("load_tensors: CPU model buffer size = 20.00 MiB")
	} else if window, err := load(realServer, args, s.pace); err != nil {
		log.Fatal(err)
	} else if s.isFitted {
		s.window = window
	}
	if s.pace != nil {
		time.Sleep(time.Until(s.pace.loadedAt))
	}
	s.record(entry{Event: "ready"})
	log.Fatal(http.Serve(listener, s.routes()))
}

func argument(args []string, name string) string {
	at := slices.Index(args, name)
	if at < 0 || at+1 == len(args) {
		return ""
	}
	return args[at+1]
}

type server struct {
	isClassifier bool
	window       int
	isFitted     bool
	sharesCache  bool
	pace         *pace // nil without SCRIPTED_PACE

	mu       sync.Mutex
	log      *json.Encoder
	pieces   map[int]string // the text of each token that was handed out
	occupied int            // by the running prompts, in tokens
}

// entry is a line of the log.
type entry struct {
	Event     string // load, ready, tokenize, prompt, refusal, prefill or held
	At        time.Time
	Weights   string
	GPULayers string // of a load; "" leaves them to llama.cpp
	Window    int    // a real server's fitted window is known only from "ready" on
	IsFitted  bool
	Tokens    int            // of a prefill, only those that were not cached
	Text      string         // a prompt, or the end of a tokenized or refused text
	Sampling  map[string]any // all fields of the request except its prompt
}

func (s *server) record(e entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.At = time.Now()
	e.Window, e.IsFitted = s.window, s.isFitted
	if err := s.log.Encode(e); err != nil {
		log.Fatal(err)
	}
}
