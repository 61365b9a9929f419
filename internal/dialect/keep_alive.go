package dialect

import (
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Forever is how Ollama reads a negative keep_alive.
const Forever time.Duration = math.MaxInt64

// KeepsLessThan reports whether the request has a valid keep_alive that is shorter than d.
func (r *Request) KeepsLessThan(d time.Duration) bool {
	return r.Has(OwnKeepAlive) && r.KeepAlive >= 0 && r.KeepAlive < d
}

// SetsKeepAlive reports whether the request has a valid keep_alive on a route on which Ollama reads it.
func (r *Request) SetsKeepAlive() bool {
	return r.Has(OwnKeepAlive) && r.KeepAlive >= 0 && RouteAt(r.Route).Has(KeepAlive)
}

// readKeepAlive returns the value for Request.KeepAlive.
func readKeepAlive(value rawjson.Value) time.Duration {
	const invalid = -1
	if seconds, isNumber := value.Number(); isNumber {
		if seconds < 0 {
			return Forever
		}
		// A number that overflows is no pin: on amd64, Ollama then unloads the model at once.
		const century = 100 * 365 * 24 * time.Hour
		return time.Duration(min(seconds, century.Seconds()) * float64(time.Second))
	}
	if !value.IsString() || len(value) > MaxName {
		return invalid
	}

	d, err := time.ParseDuration(value.Inside().String())
	switch {
	case err != nil:
		return invalid
	case d < 0:
		return Forever
	}
	return d
}
