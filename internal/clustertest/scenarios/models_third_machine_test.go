package scenarios

import (
	"net/http"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// These tests pull a model through a machine that lacks it, which must not undo what the users of other machines have done.

func twoReplicas(s *clustertest.Setup) { s.Config.Models.Replicas = 2 }

func TestAPinnedReplicaOutlivesAPullOnAThirdMachineUntilItIsUnloaded(t *testing.T) {
	for name, isUpdate := range map[string]bool{"the same version": false, "a new version": true} {
		t.Run(name, func(t *testing.T) {
			inHouse(t, func(h house) {
				h.pull(h.a)
				user, third := h.b, h.c
				if digestOn(user, "m") == "" {
					user, third = third, user
				}

				// Either replica could serve the request, so the other one is out of reach for a moment.
				h.a.StopEngine()
				time.Sleep(10 * time.Second)
				expect(h.T, http.StatusOK, h.onPort(user, "POST", "/api/generate", `{"model":"m","keep_alive":-1,"stream":false}`))
				h.a.StartEngine()
				time.Sleep(30 * time.Second)

				if isUpdate {
					if _, err := enginetest.WriteModel(h.cluster.Registry().Dir, "m", 4<<20, 7); err != nil {
						h.Fatal(err)
					}
				}
				h.pull(third)
				h.wantOn("abc")
				if got, want := digestOn(user, "m"), digestOn(h.a, "m"); got != want {
					h.Errorf("got the version %.8s on the machine that uses the model, want %.8s", got, want)
				}
				if len(user.View().SelfNode().Loaded) == 0 {
					h.Error("got no loaded model on the machine that has pinned one, want it loaded")
				}

				// Ollama cannot unload a runner whose name now has other weights.
				if !isUpdate {
					expect(h.T, http.StatusOK, h.onPort(user, "POST", "/api/generate", `{"model":"m","keep_alive":0,"stream":false}`))
					h.wantOn("a" + third.Name)
				}
			}, twoReplicas)
		})
	}
}

func TestAPullThatLandsElsewhereSparesAMachineThatHasDeletedTheModel(t *testing.T) {
	inHouse(t, func(h house) {
		h.pull(h.c)
		h.rm(h.a, http.StatusOK)
		h.pull(h.c)
		time.Sleep(15 * time.Minute)
		h.wantOn("b")

		// An operator's pull asks for the desired replicas, wherever they must go.
		typeAndRest(h.T, h.c, "/api/v1/models/m/download", `{}`)
		h.wantOn("ab")
	}, twoReplicas, clustertest.Only("c", withoutEngine))
}

func TestAPullReturnsToAMachineThatHasDeletedTheModelIfNoOtherCanTakeIt(t *testing.T) {
	inHouse(t, func(h house) {
		h.pull(h.c)
		h.rm(h.a, http.StatusOK)
		h.powerOff(h.b)
		h.pull(h.c)
		h.wantOn("a")
	}, twoReplicas, clustertest.Only("c", withoutEngine))
}
