package main

import (
	"fmt"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/charmbracelet/x/ansi"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestTablesFitTheTerminal(t *testing.T) {
	print := func(w *tabwriter.Writer) {
		printRequests(w, []api.Request{{
			Since: time.Now(), Took: 1e9, Caller: "alice at 192.168.1.20 ollama/0.40.4", EntryNode: "studio", Node: "遊戲", State: "done",
			Model: "qwen2.5-coder:14b-instruct-q4_k_m", Why: "the model is loaded there, and it has this conversation's prompt in its cache",
		}})
		fmt.Fprint(w, "\nA\tB\tC\nempty\t\tcell\n")
	}
	for width := 60; width <= 200; width++ {
		for line := range strings.SplitSeq(fitTables(width, print), "\n") {
			if got := ansi.StringWidth(line); got > width {
				t.Fatalf("got %d columns, want at most %d: %s", got, width, line)
			}
		}
	}

	got := fitTables(80, print)
	for _, want := range []string{"qwen2.5-coder:14b-instruct-q4_k_m", "遊戲", "cache", "entry node", "A      B  C\nempty     cell\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%swant %q in it", got, want)
		}
	}
}
