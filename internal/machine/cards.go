package machine

import (
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const maxHeat = 150 // degrees; a higher figure is a sensor's error

// card is an accelerator as the system tells it. Its Use says what engines usually do with its kind.
type card struct {
	cluster.Accelerator
	id string // the same at each look
}

// cards lists the accelerators without asking NVIDIA's program. It wakes none of them.
func (s System) cards(ctx context.Context, main cluster.Memory) []card {
	switch s.OS {
	case "windows":
		return windowsCards(s.Adapters())
	case "darwin":
		return s.appleCards(ctx, main)
	}
	return s.linuxCards(main)
}

var gone = cluster.Reason{Cause: cluster.CauseCardGone, Text: "the GPU is no longer detected"}

// withMissing returns the cards of now, and the earlier cards that are missing, with the reason. A new card replaces a missing one of its maker.
func withMissing(now, earlier []card, why cluster.Reason) []card {
	lacking := map[string]int{}
	for _, c := range earlier {
		lacking[c.Maker]++
	}
	for _, c := range now {
		lacking[c.Maker]--
	}
	for _, c := range earlier {
		present := slices.ContainsFunc(now, func(other card) bool { return other.id == c.id })
		if !present && lacking[c.Maker] > 0 {
			lacking[c.Maker]--
			c.fail(why)
			now = append(now, c)
		}
	}
	return now
}

// fail gives a card its trouble, and drops the figures that only a card in good order tells.
func (c *card) fail(why cluster.Reason) {
	c.Cause, c.Why = why.Cause, why.Text
	c.Busy, c.Heat, c.Asleep = nil, nil, false
}

func isNVIDIA(c card) bool { return c.Maker == cluster.NVIDIA }
func isGone(c card) bool   { return c.Cause == cluster.CauseCardGone }

func count(cards []card, is func(card) bool) (n int) {
	for _, c := range cards {
		if is(c) {
			n++
		}
	}
	return n
}
