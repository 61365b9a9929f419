package promptcache

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// measuredFor is how long a measured rate is used. A rate so slow that a request gave up is used only for slowFor, because the
	// cause may soon be gone.
	measuredFor, slowFor = time.Hour, 10 * time.Minute
	// writingRate stands for the rate of saves in Keeper.rates.
	writingRate cluster.NodeID = "writing"
	// The guesses are in bytes a second: for a disk from which a file is read twice, for a link in the local network, and for the
	// upload of a typical home connection.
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
