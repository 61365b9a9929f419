package signals

import (
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A truncated prompt needs attention for truncatedJustNow. It stays a symptom for truncatedLately, so that a client which sends such a
// prompt now and then causes one alert and not many.
const (
	truncatedJustNow = 5 * time.Minute
	truncatedLately  = time.Hour
)

// Truncation describes a prompt that did not fit, so that an engine has truncated or refused it. Each number is in tokens, and may be 0.
type Truncation struct {
	Model    string // a CanonicalModel
	Replicas []cluster.Replica
	Prompt   int // its approximate length
	Window   int // the context window that it got
	NumCtx   int // the request's own
}

// NoteTruncation records that a prompt of this node's client did not fit. It never blocks for long.
func (w *Watch) NoteTruncation(t Truncation) {
	why := t.reason()
	w.models.mu.Lock()
	defer w.models.mu.Unlock()
	w.models.get(t.Model, time.Now()).truncated = why
}

func (t Truncation) reason() cluster.Reason {
	why := cluster.Reason{Cause: t.cause(), Text: "a prompt did not fit its context window"}
	switch {
	case why.Cause == cluster.CauseClientsNumCtx:
		why.Text = fmt.Sprintf("a client sets num_ctx to %d, which is too small for its prompts", t.NumCtx)
	case t.Prompt > t.Window && t.Window > 0:
		why.Text = fmt.Sprintf("a prompt had about %d tokens, but its context window held %d", t.Prompt, t.Window)
	}
	return why
}

// cause returns the limit that the prompt has met on the replica with the largest window, or CauseOther if that is not known.
func (t Truncation) cause() cluster.Cause {
	var roomiest cluster.Replica
	largest := -1
	for _, r := range t.Replicas {
		if window := r.Window(); r.Serves() && window > largest {
			roomiest = r
			largest = window
		}
	}

	// The model's own limit comes first, because neither a larger num_ctx nor more memory raises it.
	hasMet := func(limit int) bool { return limit > 0 && limit <= t.Window }
	switch {
	case hasMet(roomiest.Model.Trained()):
		return cluster.CauseModelsContext
	case hasMet(t.NumCtx):
		return cluster.CauseClientsNumCtx
	case hasMet(roomiest.Model.OwnContext):
		return cluster.CauseModelsNumCtx
	case largest < 0 || !roomiest.Engine.Can().Stores:
		// The remaining limits are those of an Ollama.
		return cluster.CauseOther
	case roomiest.Engine.PredatesFitting():
		return cluster.CauseOldEngine
	}
	return cluster.CauseLacksMemory
}
