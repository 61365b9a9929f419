package node

import (
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// readSlotsEvery is the time between two readings of a watched runner's slots.
const readSlotsEvery = 2 * time.Second

var errRunnerIsIdle = errors.New("the runner shows no request")

// watchRunner implements gateway.Deps.WatchRunner. A runner that is frozen either does not respond, or shows the same tokens again.
func (n *Node) watchRunner(ctx context.Context, engine, model string, worked func()) error {
	own, _ := n.View().SelfNode().Target(engine)
	held, isHeld := own.Model(model)
	if !isHeld {
		return runner.ErrNotFound
	}
	r, err := n.findRunner(ctx, engine, held, false)
	if err != nil {
		return err
	}

	for before := 0; ctx.Err() == nil; periodic.Sleep(ctx, readSlotsEvery) {
		slots, err := r.Slots(ctx)
		if err != nil {
			return err
		}

		// An older llama.cpp counts no tokens, and so looks idle too.
		tokens := busyTokens(slots)
		if tokens == 0 {
			return errRunnerIsIdle
		}
		if tokens != before {
			worked()
		}
		before = tokens
	}
	return ctx.Err()
}

// busyTokens returns a sum of the busy slots' counts, which changes with each step of a prefill and with each generated token.
func busyTokens(slots []runner.Slot) (sum int) {
	for _, s := range slots {
		if s.Busy {
			sum += s.Tokens + s.Read
		}
	}
	return sum
}
