package main

import (
	"context"
	"encoding/binary"
	"io"
	"log"
	"math"
	"os"
	"regexp"
	"slices"
	"time"
)

// isFitted reports whether Ollama leaves the context window to llama.cpp.
func isFitted(args []string) bool { return argument(args, "-c") == "" }

// sharesCache reports whether all slots have one KV cache together.
func sharesCache(args []string) bool { return slices.Contains(args, "--kv-unified") }

// windowFor returns the context window that Ollama names. Without one, it is the largest that a KV cache of SCRIPTED_ROOM tokens
// holds, but at least --fit-ctx, and at most what the model was trained for.
func windowFor(args []string) int {
	caches := max(number(argument(args, "-np")), 1)
	if sharesCache(args) {
		caches = 1
	}
	if !isFitted(args) {
		return number(argument(args, "-c")) / caches
	}

	window := trainedLength(argument(args, "--model"))
	if room := number(os.Getenv("SCRIPTED_ROOM")); room > 0 {
		window = min(window, room/caches)
	}
	return max(window, number(argument(args, "--fit-ctx")))
}

// contextLengthKey matches that key of a GGUF header, and the type uint32 behind it.
var contextLengthKey = regexp.MustCompile(`\.context_length\x04\x00\x00\x00`)

func trainedLength(path string) int {
	header := headerOf(path)
	key := contextLengthKey.FindIndex(header)
	if key == nil {
		return math.MaxInt32
	}
	return int(binary.LittleEndian.Uint32(header[key[1]:]))
}

// headerOf returns enough of a GGUF file for its header.
func headerOf(path string) []byte {
	file, err := os.Open(path)
	if err != nil {
		log.Fatal(err)
	}
	defer file.Close()

	const maxHeaderBytes = 16 << 20
	header, err := io.ReadAll(io.LimitReader(file, maxHeaderBytes))
	if err != nil {
		log.Fatal(err)
	}
	return header
}

// occupy waits until a prompt fits beside the running ones in a shared KV cache, or its client has left.
func (s *server) occupy(ctx context.Context, tokens int) (release func()) {
	add := func(change int) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		fits := !s.sharesCache || s.occupied+change < s.window
		if fits {
			s.occupied += change
		}
		return fits
	}

	for !add(tokens) {
		if ctx.Err() != nil {
			return func() {}
		}
		time.Sleep(10 * time.Millisecond)
	}
	return func() { add(-tokens) }
}
