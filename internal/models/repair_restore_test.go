package models

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func TestARepairEndsWhenAUserDeletesItsLastModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newStores(t).node("a", newShelf(t), t.TempDir(), nil)
		time.Sleep(time.Minute)
		synctest.Wait()

		// This is the state between two attempts to restore the model.
		digest := manifest.DigestOf([]byte("m"))
		name := FetchRequest{Name: "m", Digest: digest}
		n.Models.mu.Lock()
		n.repairs.begin([]FetchRequest{name}, []manifest.Blob{{Digest: digest}})
		n.repairs.deleted = []deletedName{{FetchRequest: name}}
		n.Models.mu.Unlock()

		if err := n.giveUpRestoring("m:latest"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * repairEvery)
		if n.isRepairing(digest) {
			t.Error("got a blob that is still under repair, want the repair ended")
		}
	})
}
