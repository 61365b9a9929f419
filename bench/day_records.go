//go:build linux

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// runnerRecord is a line of the scripted runner's log; see e2e/parity/scripted.
type runnerRecord struct {
	Event, Text string
	Sampling    struct {
		MaxTokens int `json:"n_predict"`
	}
}

// records stops the machines, and returns what their runners have recorded.
func (h *household) records() (all []runnerRecord, err error) {
	h.stop()
	for _, m := range h.machines {
		text, err := os.ReadFile(m.logs + "-runner.jsonl")
		if err != nil {
			return nil, err
		}
		for line := range bytes.Lines(text) {
			var r runnerRecord
			if err := json.Unmarshal(line, &r); err != nil {
				return nil, fmt.Errorf("read the runner's record: %w", err)
			}
			all = append(all, r)
		}
	}
	return all, nil
}

// sentPrompts has the texts of each prompt, by the tag at its end.
type sentPrompts struct {
	mu    sync.Mutex
	texts map[string][]string
}

var promptTag = regexp.MustCompile(` #\d+`)

// add returns the tag for a new prompt.
func (s *sentPrompts) add(texts ...string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.texts == nil {
		s.texts = map[string][]string{}
	}
	tag := fmt.Sprint(" #", len(s.texts))
	s.texts[tag] = texts
	return tag
}

// compare counts the loads and the truncated prompts. A prompt is whole if it has reached a model, each time with all its texts.
func (s *sentPrompts) compare(records []runnerRecord, result *dayResult) {
	read := map[string][]string{}
	for _, r := range records {
		// Ollama also starts a runner only to find out that its model does not fit. That one never gets ready.
		if r.Event == "ready" {
			result.loads++
		}

		// A node sends the beginning of a prompt by itself to make a checkpoint. No client asks for only one token.
		isFromClient := r.Event == "prompt" && r.Sampling.MaxTokens != 1
		if tags := promptTag.FindAllString(r.Text, -1); isFromClient && tags != nil {
			own := tags[len(tags)-1] // the others are those of earlier turns
			read[own] = append(read[own], r.Text)
		}
	}

	result.prompts = len(s.texts)
	for tag, texts := range s.texts {
		isTruncated := func(prompt string) bool { return !hasInOrder(prompt, texts) }
		if read[tag] == nil || slices.ContainsFunc(read[tag], isTruncated) {
			result.truncated++
		}
	}
}

func hasInOrder(prompt string, texts []string) bool {
	for _, text := range texts {
		_, rest, found := strings.Cut(prompt, strings.TrimSpace(text))
		if !found {
			return false
		}
		prompt = rest
	}
	return true
}
