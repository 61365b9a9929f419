package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAFaultNamesOnlyTheCauseThatAppliesAndItsRemedy(t *testing.T) {
	reports := func(class cluster.FaultClass, cause cluster.Cause) func(*world) {
		return func(w *world) {
			w.node("b").Symptoms = []cluster.Symptom{{Class: class, Model: "shared", Cause: cause, Text: "evidence"}}
		}
	}
	intermittent := func(from cluster.PresenceSource) func(*world) {
		return func(w *world) {
			w.node("b").NewlyIntermittent = true
			w.node("b").PresenceFrom = from
		}
	}
	firewall := func(w *world) {
		w.node("c").PeerAddrs["id-b"] = []string{"an address"}
		w.dies("b")
	}
	dies := func(cause cluster.Cause) func(*world) {
		return func(w *world) {
			w.dies("b")
			w.node("b").Cause = cause
		}
	}
	engineError := func(w *world) {
		e := w.node("b").Engine
		e.Condition, e.Cause, e.Why = cluster.EngineDown, cluster.CauseErrorResponse, "mkdir /mnt/models: permission denied"
	}
	queue := func(w *world) { w.waiting = []Waiting{{Model: "shared", Caller: "ann", For: time.Hour}} }
	lostEverywhere := func(w *world) {
		for _, n := range w.nodes {
			n.Models[0].Damaged = true
			n.Models[0].Placed = true
		}
	}

	for name, tc := range map[string]struct {
		happens     func(*world)
		want, never string
	}{
		"the model's context":   {reports(cluster.PromptTruncated, cluster.CauseModelsContext), "shared was trained", "OLLAMA_|memory"},
		"a Modelfile's num_ctx": {reports(cluster.PromptTruncated, cluster.CauseModelsNumCtx), "Modelfile of shared", "OLLAMA_|memory"},
		"an old Ollama":         {reports(cluster.PromptTruncated, cluster.CauseOldEngine), "Update Ollama", "q8_0"},
		"no memory for context": {reports(cluster.PromptTruncated, cluster.CauseLacksMemory), "higher OLLAMA_CONTEXT_LENGTH", "Update"},
		"a limit of 0.11.0":     {reports(cluster.PromptTruncated, "context_max"), "`ollamamax explain shared`", "context.max"},
		"an unknown limit":      {reports(cluster.PromptTruncated, "of a newer node"), "`ollamamax explain shared`", "{"},
		"no memory for a model": {reports(cluster.ModelFails, cluster.CauseLacksMemory), "more memory", "Ollama"},
		"a model's own error":   {reports(cluster.ModelFails, cluster.CauseOther), "Evidence", "than is available"},
		"an engine's own error": {engineError, "/mnt/models: permission denied", "crashed|not running"},
		"a refusal":             {dies(cluster.CauseRefused), "The machine is on", "power"},
		"a closed connection":   {dies(cluster.CauseClosed), "killed there, or the machine was shut down", "The machine is on|lost power"},
		"silence":               {dies(cluster.CauseOther), "network connection, or OllamaMax has frozen or crashed", "The machine is on"},
		"rising heat":           {reports(cluster.Failing, cluster.CauseHeat), "cooling", "memory|programs"},
		"rising memory":         {reports(cluster.Failing, cluster.CauseLacksMemory), "Close programs", "heat|cooling"},
		"a battery":             {intermittent(cluster.FromBattery), "battery", "suspended|new"},
		"a new node":            {intermittent(cluster.FromNewness), "is new", "suspended|battery"},
		"nightly suspends":      {intermittent(cluster.FromHistory), "suspended", "battery|new"},
		"a firewall":            {firewall, "firewall", "power"},
		"a replica on all":      {queue, "token create", "--also"},
		"no intact replica":     {lostEverywhere, "ollamamax pull shared", "keeps failing|plans"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld("self", "b", "c")
			w.pass(time.Second)
			tc.happens(w)
			w.pass(12 * time.Minute)

			faults := w.book.list()
			if len(faults) != 1 {
				t.Fatalf("got %+v, want one fault", faults)
			}
			got := faults[0].What + ". " + faults[0].Cause + ". " + faults[0].Advice
			if !strings.Contains(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			for word := range strings.SplitSeq(tc.never, "|") {
				if strings.Contains(got, word) {
					t.Errorf("got %q, want nothing about %q", got, word)
				}
			}
		})
	}
}

func TestAFaultThatNoLongerShowsAdvisesNothing(t *testing.T) {
	w := newWorld("self", "b", "c")
	w.pass(time.Second)
	for range 2 {
		w.dies("b")
		w.node("b").Cause = cluster.CauseRefused
		w.pass(5 * time.Second)
		if got := w.book.list()[0]; got.Clearing || !strings.Contains(got.Advice, "restart") {
			t.Fatalf("while the node is dead: got %+v, want the advice to restart it", got)
		}

		w.returns("b")
		w.pass(time.Second)
		got := w.book.list()[0]
		if !got.Clearing || got.Advice != "No action is needed" || strings.Contains(got.Cluster, "fail") {
			t.Fatalf("after its return: got %+v, want a fault that is clearing, without advice", got)
		}
	}
}
