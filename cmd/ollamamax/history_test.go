package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestHistoryTables(t *testing.T) {
	at := time.Date(2026, 5, 15, 22, 0, 0, 0, time.Local)
	entries := []api.HistoryEntry{
		{At: at.Add(time.Minute), Client: "pc", Result: api.ResultRejected},
		{
			At: at, User: "ann", Client: "pc", Model: "m", Node: "a", Result: api.ResultDone, PromptTokens: 30, OutputTokens: 20,
			Context: 4096, QueueMS: 5, LoadMS: 600, PromptMS: 700, GenerateMS: 4000, TotalMS: 5305,
		},
	}
	points := []api.HistoryPoint{
		{Requests: 1, Errors: 1},
		{
			Group: "ann", Requests: 3, Errors: 1, Loads: 2, PromptTokens: 30, OutputTokens: 20,
			FirstTokenMS: 600, FirstTokens: 2, TimedTokens: 10, GenerateMS: 4000,
		},
	}
	var cases outputCases
	for name, history := range map[string]api.History{
		"more requests than the limit": {Total: 3, Entries: entries},
		"a paused request":             {Total: 1, Entries: []api.HistoryEntry{{At: at, User: "job", Result: api.ResultDone, Pauses: 2}}},
		"sums":                         {Total: 4, Entries: entries, Points: points},
		"no requests, and a gap":       {Since: at, Until: at.Add(time.Hour), Gaps: []api.HistoryGap{{Node: "b", Reason: "it did not respond"}}},
	} {
		cases.add(name, strings.Join(printedLines(printHistory, history), "\n"))
	}
	cases.want(t, "history")
}
