package schedule

import (
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAReservedNodeServesItsPortUnlessAnotherCanBeWoken(t *testing.T) {
	for noWake, wantHere := range map[string]bool{"": false, "it has failed to wake": true} {
		synctest.Test(t, func(t *testing.T) {
			self, tower := ready("self", "m"), ready("tower", "m")
			self.Unavailable = "reserved"
			tower.Condition, tower.Asleep, tower.Sleep, tower.NoWake = cluster.Dead, true, &cluster.Sleep{}, noWake
			claim := prompt(100)
			claim.OnOllamaPort = true

			if here := scheduler(t, Default(), self, tower).Try(claim, nil) != nil; here != wantHere {
				t.Errorf("with NoWake %q: got a lease of this node: %v, want %v", noWake, here, wantHere)
			}
		})
	}
}
