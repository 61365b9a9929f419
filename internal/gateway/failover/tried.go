package failover

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// FirstBackoff is how long an engine is avoided after its first failure. The backoff doubles with each further failure.
const FirstBackoff = 250 * time.Millisecond

// maxBackoff is where the doubling stops.
const maxBackoff = time.Hour

// Tried is the set of engines that have had a request. A retry avoids all of them. A broken response or an embedding batch has more to
// lose, so it avoids only those that are in backoff. The zero value is an empty set.
type Tried struct{ engines []triedEngine }

type triedEngine struct {
	id      cluster.EngineID
	until   time.Time     // end of the last backoff; zero if there was none
	backoff time.Duration // length of the last backoff
}

// Add notes that an engine has had the request.
func (t *Tried) Add(id cluster.EngineID) { t.entry(id) }

// BackOff puts an engine into backoff after a failure, at least for the given time.
func (t *Tried) BackOff(id cluster.EngineID, now time.Time, atLeast time.Duration) {
	e := t.entry(id)
	e.backoff = min(max(FirstBackoff, 2*e.backoff), maxBackoff)
	e.until = now.Add(max(e.backoff, atLeast))
}

// Postpone puts an engine that is only busy into a backoff that does not grow, because a slot may become free at any moment.
func (t *Tried) Postpone(id cluster.EngineID, now time.Time, atLeast time.Duration) {
	t.entry(id).until = now.Add(max(2*FirstBackoff, atLeast))
}

// Ban puts an engine into a backoff that outlasts any request.
func (t *Tried) Ban(id cluster.EngineID, now time.Time) { t.entry(id).until = now.AddDate(1, 0, 0) }

// BackOffAgain puts every engine that was ever in backoff into a short one again, so that the others are asked first.
func (t *Tried) BackOffAgain(now time.Time) {
	soon := now.Add(FirstBackoff)
	for i := range t.engines {
		if e := &t.engines[i]; !e.until.IsZero() && e.until.Before(soon) {
			e.until = soon
		}
	}
}

// Len returns the number of engines.
func (t *Tried) Len() int { return len(t.engines) }

// Has reports whether an engine has had the request.
func (t *Tried) Has(id cluster.EngineID) bool { return t.index(id) >= 0 }

// BackoffEnd returns the end of an engine's last backoff, or the zero time if it had none.
func (t *Tried) BackoffEnd(id cluster.EngineID) time.Time {
	if i := t.index(id); i >= 0 {
		return t.engines[i].until
	}
	return time.Time{}
}

// All returns the engines in a new list.
func (t *Tried) All() (ids []cluster.EngineID) {
	for _, e := range t.engines {
		ids = append(ids, e.id)
	}
	return ids
}

// InBackoff returns the engines that may not be asked now, in a new list.
func (t *Tried) InBackoff(now time.Time) (ids []cluster.EngineID) {
	for _, e := range t.engines {
		if now.Before(e.until) {
			ids = append(ids, e.id)
		}
	}
	return ids
}

func (t *Tried) index(id cluster.EngineID) int {
	return slices.IndexFunc(t.engines, func(e triedEngine) bool { return e.id == id })
}

// entry returns an engine's entry, and adds it first if it is missing.
func (t *Tried) entry(id cluster.EngineID) *triedEngine {
	if !t.Has(id) {
		t.engines = append(t.engines, triedEngine{id: id})
	}
	return &t.engines[t.index(id)]
}
