package parity

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestOllamasCommandsEndAsWithOllamaAlone(t *testing.T) {
	testenv.Tier(t, "parity")
	install(t)
	forEachSeed(t, func(t *testing.T, seed int) {
		setup, steps := drawHome(seed)
		if setup.smallDisks || setup.takeover {
			needMountNamespaces(t)
		}

		replay := fmt.Sprintf("ONLY=commands SEED=%d", seed)
		check(t, setup, steps, replay, func(steps []homeStep) result { return playHome(t, setup, steps) })
	})
}

// playHome is the player of the commands. Each step begins and ends with the cluster at rest.
func playHome(t *testing.T, s homeSetup, steps []homeStep) result {
	return playUnspoiled(t, func(t *testing.T, r *result) {
		h := beginHome(t, s)
		defer func() { r.found, r.excuses = h.findings, h.excuses }()

		for _, step := range steps {
			h.logf("%d. %s", step.number, step)
			r.played++
			step.play(h)
			if h.findings == nil {
				h.rest()
			} else {
				h.lookForLosses()
			}

			if h.findings != nil {
				h.findings = lossesFirst(h.findings)
				h.findings[len(h.findings)-1].detail += "\nWhat happened:\n" + strings.Join(h.history, "\n")
				return
			}
			h.skipIfSpoiled()
		}
	})
}
