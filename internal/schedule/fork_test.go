package schedule

import (
	"testing"
	"testing/synctest"
)

func TestAForkDoesNotContinueAnEarlierFork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, early, late := twoHomes(t), promptOf(1, 2, 3, 4, 15), promptOf(1, 2, 3, 4, 5, 6, 7, 8, 19)
		takeTurn(t, s, promptOf(1, 2, 3), 0)
		takeTurn(t, s, promptOf(1, 2, 3, 4, 5), 3000)
		takeTurn(t, s, early, 4000)
		takeTurn(t, s, promptOf(1, 2, 3, 4, 5, 6, 7, 8, 9), 5000)
		if takeTurn(t, s, late, 8000); late.Conversation == early.Conversation {
			t.Error("both forks are one conversation")
		}
	})
}
