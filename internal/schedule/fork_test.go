package schedule

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAForkDoesNotContinueAnEarlierFork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, early, late := twoHomes(t), talk(1, 2, 3, 4, 15), talk(1, 2, 3, 4, 5, 6, 7, 8, 19)
		takeTurn(t, s, talk(1, 2, 3), 0)
		takeTurn(t, s, talk(1, 2, 3, 4, 5), 3000)
		takeTurn(t, s, early, 4000)
		takeTurn(t, s, talk(1, 2, 3, 4, 5, 6, 7, 8, 9), 5000)
		if takeTurn(t, s, late, 8000); late.Conversation == early.Conversation {
			t.Error("both forks are one conversation")
		}
	})
}

func TestOnlyAConversationThatForksOftenTakesEnginesInTurn(t *testing.T) {
	for _, tc := range []struct {
		variants int
		wait     time.Duration
		skipped  int // turns that do not count
		moves    bool
	}{{2, 0, 0, false}, {6, 0, 0, true}, {6, forksAgainWithin, 0, false}, {6, 0, horizon, false}} {
		synctest.Test(t, func(t *testing.T) {
			s := twoHomes(t)
			takeTurn(t, s, talk(1, 2, 3), 0)
			takeTurn(t, s, talk(1, 2, 3, 4, 5), 3000)
			var all sync.WaitGroup
			for i := range tc.variants {
				all.Go(func() { takeTurn(t, s, talk(1, 2, 3, 4, 5, 6, uint64(7+100*i)), 5000) })
				synctest.Wait()
			}
			all.Wait()
			time.Sleep(tc.wait)
			used, digests := map[cluster.NodeID]bool{}, []uint64{1, 2, 3, 4, 5, 6, 7}
			for next := uint64(8); next < uint64(12+tc.skipped); next++ {
				if next == uint64(8+tc.skipped) {
					clear(used)
				}
				digests = append(digests, next)
				used[takeTurn(t, s, talk(digests...), 1000*(len(digests)-1)).Node.ID] = true
			}
			if len(used) > 1 != tc.moves {
				t.Errorf("%+v: its turns went to %v", tc, used)
			}
		})
	}
}
