package parity

import (
	"fmt"
	"strings"
	"testing"
)

func TestOllamasCommandsEndAsWithOllamaAlone(t *testing.T) {
	install(t, newOllama)
	forEachSeed(t, func(t *testing.T, seed int) {
		setup, steps := drawHome(seed)
		if setup.smallDisks || setup.takeover {
			needMountNamespaces(t)
		}

		replay := fmt.Sprintf("ONLY=commands SEED=%d", seed)
		check(t, setup, steps, replay, func(steps []homeStep) ([]finding, []homeStep) { return playHome(t, setup, steps) })
	})
}

// playHome is the player of the commands. Each step begins and ends with the cluster at rest.
func playHome(t *testing.T, s homeSetup, steps []homeStep) (found []finding, played []homeStep) {
	spoiled := false
	t.Run("play", func(t *testing.T) { // its end stops the programs
		h := beginHome(t, s)
		defer func() { spoiled = h.isSpoiled() }()

		for i, step := range steps {
			h.logf("%d. %s", step.number, step)
			step.play(h)
			if h.findings == nil {
				h.rest()
			} else {
				h.lookForLosses()
			}

			if h.findings != nil {
				found, played = lossesFirst(h.findings), steps[:i+1]
				found[len(found)-1].detail += "\nWhat happened:\n" + strings.Join(h.history, "\n")
				return
			}
		}
	})

	if spoiled {
		return playHome(t, s, steps)
	}
	return found, played
}
