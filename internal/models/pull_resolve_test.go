package models

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// After a deletion without a quorum, the State still names the model, although no node has it.
func TestAPullOfADeletedModelDoesNotWaitForARegistryThatIsDown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		a := g.start()[0]
		g.publish("m", some(3000, 1), some(300, 2))
		must(t, a.pullHere("m"))
		g.setCut(true)
		_, err := a.DeleteForMachine(t.Context(), "m")
		must(t, err)
		g.registry.Set(registrytest.Faults{Status: http.StatusServiceUnavailable})

		began := time.Now()
		err = a.pullHere("m")
		if took, limit := time.Since(began), manifestTimeoutIfHeld+engineManifestTimeoutIfHeld; err == nil || took > limit {
			t.Errorf("the pull ends after %v with %v, want an error within %v", took, err, limit)
		}
		if strings.Contains(g.log(), "using the cluster's replica") {
			t.Error("the pull offers a replica that no node has")
		}
	})
}
