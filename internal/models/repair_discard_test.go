package models

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func TestARepairLeavesNoCopyOfAModelThatAUserHasDeletedMeanwhile(t *testing.T) {
	testenv.Tier(t, "long")
	synctest.Test(t, func(t *testing.T) {
		w, good, bad := newStores(t), newShelf(t), newShelf(t)
		weights, adapter := random(1, 1<<10), random(2, 1<<10)
		good.put("m", weights, adapter, []byte("{}"))
		bad.put("m", weights, adapter, []byte("{}"))
		w.node("a", good, t.TempDir(), nil)
		n := w.replicaNode("b", bad, t.TempDir(), nil, func(c *Config) { c.CheckEvery = time.Minute })
		bad.flip(manifest.DigestOf(adapter))

		for began := time.Now(); !n.inSpool(manifest.Blob{Digest: manifest.DigestOf(weights)}); time.Sleep(outOfServiceDelay / 4) {
			if time.Since(began) > 10*time.Minute {
				t.Fatal("the repair has not copied the weights")
			}
		}
		bad.drop("m")
		time.Sleep(2 * outOfServiceDelay)
		synctest.Wait()

		if left, err := n.spool.Digests(); len(left) > 0 || err != nil || len(bad.names()) > 0 {
			t.Errorf("got the blobs %q in the spool (%v) and the models %v, want none", left, err, bad.names())
		}
	})
}
