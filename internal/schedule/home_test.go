package schedule

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// The new machine may be a hundred times as slow as the others. Each conversation that moves there would then wait for minutes.
func TestOnlyOneConversationMovesToAnEngineOfUnknownSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const conversations = 12
		s := scheduler(t, Default(), slots(loaded(ready("old", "m"), "m", 1<<17), 1), slots(loaded(ready("new", "m"), "m", 1<<17), 4))
		for i := range uint64(conversations) {
			takeTurn(t, s, promptOf(100+i, 200+i, 300+i), 0, "new")
		}
		moved := 0
		for i := range uint64(conversations) {
			ctx, stop := context.WithTimeout(t.Context(), time.Second)
			lease, err := s.Acquire(ctx, promptOf(100+i, 200+i, 300+i, 400+i, 500+i), nil)
			if stop(); err == nil && lease.Node.ID == "new" {
				moved++
			}
		}
		if moved != 1 {
			t.Errorf("%d conversations have moved before the first answer", moved)
		}
	})
}
