package schedule

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHitsUndoAStrayCacheMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, digests := twoHomes(t), []uint64{}
		for message := range 40 {
			digests = append(digests, uint64(message+1))
			switch {
			case message < 20:
			case message <= 21: // the engine's owner has evicted the first prompt from the cache
				takeTurn(t, s, promptOf(digests...), 0, "a")
			default:
				takeTurn(t, s, promptOf(digests...), 1000*message, "a")
			}
		}
		if size, held := statsOn(s, "b", "m:latest").home.size(time.Now()), promptOf(digests[:39]...).PromptBytes; size < float64(held) {
			t.Errorf("the cache has held %d bytes, but its size is taken for %.0f", held, size)
		}
	})
}
