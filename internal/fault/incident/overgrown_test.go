package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestASlowdownFromAGrownWindowBlamesNoOtherProgram(t *testing.T) {
	w := newWorld("a", "b")
	b := w.node("b")
	b.Paces = []cluster.Pace{{Model: "shared:latest", Now: 10, Usual: 40}}
	b.Loaded = []cluster.Loaded{{Name: "shared", ContextLength: 32768, Overgrown: &cluster.Overgrown{Fits: 8192}}}
	w.pass(slowAloneFor)

	for _, when := range []string{"while the model is loaded", "after its unload"} {
		w.pass(time.Minute)
		if got := w.open(); got != "slow b" {
			t.Fatalf("%s: got the incidents %q, want slow b", when, got)
		}

		got := w.book.list()[0]
		if !strings.Contains(got.Cause, "OllamaMax raised") || !strings.Contains(got.Advice, "context.max 8192") {
			t.Errorf("%s: got %q and %q, want OllamaMax as the cause and context.max as the remedy", when, got.Cause, got.Advice)
		}
		b.Loaded = nil
	}
}

func TestASlowdownWithoutAGrownWindowGetsItsCurrentCause(t *testing.T) {
	w := newWorld("a", "b")
	f := &finding{}
	f.ID = "slow"
	f.Machines = []cluster.Affected{{ID: w.node("b").ID}}
	facts := Facts{View: &cluster.View{}, Open: map[string]*cluster.Incident{f.ID: {Cause: "the first guess"}}}

	got := words{cause: "an update"}
	got.blameGrownWindow(f, facts)
	if got.cause != "an update" {
		t.Errorf("got the cause %q, want an update", got.cause)
	}
}
