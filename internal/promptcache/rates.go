package promptcache

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// measuredFor is how long a measured rate counts, and slowFor one that made a request give up. The cause may soon be gone.
	measuredFor, slowFor = time.Hour, 10 * time.Minute
	// writingRate stands for the rate of saves in Keeper.rates.
	writingRate cluster.NodeID = "writing"
	// Guesses in bytes a second: a disk that is read twice, a link in the local network, and the upload of an ordinary home.
	guessDisk, guessNear, guessFar = 500e6, 50e6, 2.5e6
)

// rate is a measured number of bytes a second.
type rate struct {
	bytes float64
	until time.Time
}

// rateOf returns a measured rate, or else a guess.
func (k *Keeper) rateOf(from cluster.NodeID, guess float64) float64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.rates[from]; time.Now().Before(r.until) {
		return r.bytes
	}
	return guess
}

func (k *Keeper) measured(from cluster.NodeID, bytes int64, took, counts time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.rates[from] = rate{max(float64(bytes)/max(took, time.Millisecond).Seconds(), 1), time.Now().Add(counts)}
	if from != writingRate {
		k.changed()
	}
}

func rateIn(l *list, from cluster.NodeID, guess float64) float64 {
	if measured := l.Rates[from]; measured >= 1 {
		return measured
	}
	return guess
}

// guessRate returns the bytes a second between two nodes, from this node's links to them.
func (k *Keeper) guessRate(a, b cluster.NodeID) float64 {
	rate := 0.0
	for _, id := range []cluster.NodeID{a, b} {
		if id == k.deps.Self {
			continue
		}
		link := k.deps.Links.Link(id)
		if link.Bandwidth == 0 {
			if link.Bandwidth = guessNear; link.Far {
				link.Bandwidth = guessFar
			}
		}
		if rate == 0 || link.Bandwidth < rate {
			rate = link.Bandwidth
		}
	}
	return rate
}
