//go:build linux

package main

import (
	"testing"
	"time"
)

func TestAPromptIsWholeOnlyIfItsOwnRecordHasAllItsMessages(t *testing.T) {
	var sent sentPrompts
	truncated := sent.add("document", "question")
	whole := sent.add("document", "question", "more")
	onlyCounted := sent.add("other")

	var got dayResult
	sent.compare([]runnerRecord{
		{Event: "load"},
		{Event: "load"},
		{Event: "ready"},
		{Event: "prompt", Text: "question" + truncated},
		{Event: "prompt", Text: "document question" + truncated + " more" + whole},
		{Event: "tokenize", Text: "other" + onlyCounted},
	}, &got)
	if want := (dayResult{loads: 1, prompts: 3, truncated: 2}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestAPrefixThatEndsInAnEarlierTurnIsNoTruncatedPrompt(t *testing.T) {
	var sent sentPrompts
	first := sent.add("passages", "question")
	second := sent.add("question", "other passages", "more")

	prefix := runnerRecord{Event: "prompt", Text: "question" + first}
	prefix.Sampling.MaxTokens = 1

	var got dayResult
	sent.compare([]runnerRecord{
		{Event: "prompt", Text: "passages question" + first},
		prefix,
		{Event: "prompt", Text: "question" + first + " other passages more" + second},
	}, &got)
	if got.truncated != 0 {
		t.Errorf("got %d truncated prompts, want none", got.truncated)
	}
}

func TestOneNodeIsComparedWithOllamaAndASecondNodeWithOne(t *testing.T) {
	const s = time.Second
	got := dayRow("chat", map[*setup]*dayResult{
		ollamaAlone: {waited: 10 * s, loads: 1},
		oneNode:     {waited: 20 * s, loads: 2},
		twoGPUs:     {waited: 10 * s, loads: 3},
		gpuAndNAS:   {waited: 30 * s, loads: 4, prompts: 5, truncated: 1},
	})
	if want := "| chat | 10.0 (1) | 2.00 (2) | 0.50 (3) | 1.50 (4) | GPU and NAS: 1 of 5 |\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
