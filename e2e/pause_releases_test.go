package e2e

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

// lastWithoutPauses is 0.5.0.
const lastWithoutPauses = "7a7be8a"

// TestABackgroundJobLosesNoWordBesideAReleaseWithoutPauses has one slot on a holder, and a job that enters through another node.
func TestABackgroundJobLosesNoWordBesideAReleaseWithoutPauses(t *testing.T) {
	t.Parallel()
	old := releaseProgram(t, lastWithoutPauses)
	atOnce(t, map[string]func(*testing.T){
		"old holder": func(t *testing.T) {
			entry, holder := entryAndHolder(t, binary, old)
			meetQuestion(t, meeting{entry: entry, holder: holder, asked: entry, streams: true, pauses: 1})
			meetQuestion(t, meeting{entry: entry, holder: holder, asked: entry, streams: false, pauses: 1})
			meetQuestion(t, meeting{entry: entry, holder: holder, asked: holder, streams: true})
		},
		"old entry node": func(t *testing.T) {
			entry, holder := entryAndHolder(t, old, binary)
			meetQuestion(t, meeting{entry: entry, holder: holder, asked: entry, streams: true})
			meetQuestion(t, meeting{entry: entry, holder: holder, asked: holder, streams: true})
			meetQuestion(t, meeting{entry: entry, holder: holder, asked: holder, streams: false})
		},
	})
}

func entryAndHolder(t *testing.T, entryProgram, holderProgram string) (entry, holder *member) {
	entry = tuned(t, "entry", unfrozen)
	holder = tuned(t, "holder", "engine: {slots: 1}\n"+unfrozen, "-model", "m", "-token-gap", "50ms")
	entry.executable, holder.executable = entryProgram, holderProgram
	form(t, entry, holder).warm(t, "m", holder)
	return entry, holder
}

// meeting says where a job and a question go, and how often the job must be paused.
type meeting struct {
	entry, holder *member // of the job
	asked         *member // gets the question
	streams       bool
	pauses        int
}

func meetQuestion(t *testing.T, m meeting) {
	const jobTokens = 120 // six seconds, of which the last has no pause
	name := "stream-and-question-at-" + m.asked.name
	if !m.streams {
		name = "whole-and-question-at-" + m.asked.name
	}
	t.Run(name, func(t *testing.T) {
		job := clienttest.NewPrompt(name, "/api/chat", "m", "Summarize "+name, jobTokens, m.streams)
		question := clienttest.NewPrompt("question-"+name, "/v1/chat/completions", "m", "Is the light on?", 4, true)
		want := told(t, []prompt{job, question})

		lowPriority := &http.Client{Transport: withLowPriority{loadClient.Transport}}
		wait := clienttest.AskAll(t.Context(), lowPriority, m.entry.url, []prompt{job})
		eventually(t, "the job generates", func() bool { return underWay(t, m.entry)[job.ID].Pieces >= 5 })
		response := question.Ask(t.Context(), loadClient, m.asked.url)
		for i, got := range []reply{wait()[0], response} {
			if why := got.Incomplete() + got.Differs(&want[i]); why != "" {
				t.Fatal(why)
			}
		}

		if pauses := pausesOf(t, m.entry, job.ID); pauses != m.pauses {
			t.Errorf("the job was paused %d times, want %d", pauses, m.pauses)
		}
		if m.pauses > 0 && !endOf(response).Before(endOf(wait()[0])) {
			t.Error("the question waited for the end of the job")
		}
		expectFreeSlot(t, m.entry, m.holder)
	})
}

// pausesOf returns how often a finished request was paused.
func pausesOf(t *testing.T, entry *member, id string) int {
	t.Helper()
	var request gjson.Result
	eventually(t, id+" is listed as finished", func() bool {
		_, text := ask(t, "GET", entry.url+"/api/v1/requests?recent=true", "")
		request = gjson.Get(text, fmt.Sprintf("requests.#(id==%q)", id))
		return request.Get("status").Exists()
	})
	return int(request.Get("pauses").Int())
}

// expectFreeSlot checks that the holder's only slot is free for the engine and for both nodes.
func expectFreeSlot(t *testing.T, entry, holder *member) {
	t.Helper()
	eventually(t, "no request is left", func() bool {
		engine := counts(t, holder)
		return engine.InFlight+engine.Waiting+len(serving(t, entry))+len(serving(t, holder)) == 0
	})
	for _, m := range []*member{entry, holder} {
		if code, _, text := generate(t, m, "m", "Hello"); code != http.StatusOK {
			t.Errorf("a later request through %s: %d %s", m.name, code, text)
		}
	}
}
