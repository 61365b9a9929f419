package models

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/check"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func TestChecksBeginMinutesAfterTheStartAndComeAgainAfterADay(t *testing.T) {
	testenv.Tier(t, "long")
	daily := func(c *Config) { c.CheckEvery = 24 * time.Hour }
	synctest.Test(t, func(t *testing.T) {
		w, s, dir := newStores(t), newShelf(t), t.TempDir()
		weights := random(1, 3<<20)
		s.put("m", weights, []byte("{}"))
		hex := manifest.DigestOf(weights)
		n := w.node("a", s, dir, nil, daily)
		time.Sleep(check.After - time.Second)
		if at, was := n.checkedAt(hex); was {
			t.Fatalf("it was checked before its time: %v", at)
		}
		time.Sleep(2 * time.Second)
		first, was := n.checkedAt(hex)
		if !was {
			t.Fatal("it was not checked")
		}
		s.flip(hex)
		time.Sleep(23 * time.Hour)
		n.stop()
		n = w.node("a", s, dir, nil, daily) // the time of the last check outlives the process
		time.Sleep(10 * time.Minute)
		if at, _ := n.checkedAt(hex); !at.Equal(first) || n.tells(hex) != cluster.BlobWhole {
			t.Errorf("it was checked again after less than a day: %v %v", at, n.tells(hex))
		}
		time.Sleep(time.Hour)
		if n.tells(hex) != cluster.BlobDamaged {
			t.Errorf("after a day it was not checked again: %q", n.tells(hex))
		}
	})
}

func TestNothingIsCheckedWhenChecksAreOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, s, data := newStores(t), newShelf(t), random(1, 1<<20)
		s.put("m", data, []byte("{}"))
		n := w.node("a", s, t.TempDir(), nil, func(c *Config) { c.CheckRate = 0 })
		time.Sleep(3 * time.Hour)
		if at, was := n.checkedAt(manifest.DigestOf(data)); was {
			t.Errorf("it was checked at %v", at)
		}
	})
}

func TestChecksCanBeSwitchedOffAndOnWhileTheNodeRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, s, weights := newStores(t), newShelf(t), random(1, 1<<20)
		s.put("m", weights, []byte("{}"))
		hex := manifest.DigestOf(weights)
		n := w.node("a", s, t.TempDir(), nil, func(c *Config) { c.CheckRate = 0 })
		time.Sleep(time.Minute)
		on, off := *n.config.Load(), *n.config.Load()
		on.CheckRate = Default().CheckRate
		n.Configure(on)
		time.Sleep(time.Hour)
		first, was := n.checkedAt(hex)
		if !was {
			t.Fatal("switched on, and not checked")
		}
		n.Configure(off)
		time.Sleep(3 * time.Hour)
		if at, _ := n.checkedAt(hex); !at.Equal(first) {
			t.Errorf("switched off, and checked again: %v, first %v", at, first)
		}
	})
}

func TestALastDamagedReplicaIsReportedAndNotServedAndNeverDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, s := newStores(t), newShelf(t)
		weights, config := random(1, 9<<20), []byte("{}")
		model := s.put("m", weights, config)
		other := s.put("other", random(2, 1<<20), []byte("{ }"))
		hex, dir := manifest.DigestOf(weights), t.TempDir()
		n := w.replicaNode("a", s, dir, nil)
		time.Sleep(10 * time.Minute)
		if _, release, err := n.openBlob(hex); err != nil {
			t.Fatalf("a blob that was checked is not held: %v", err)
		} else {
			release()
		}
		s.flip(hex)
		time.Sleep(80 * time.Minute)
		if got := n.Published().Damaged; !maps.Equal(got, map[string]bool{model: true}) {
			t.Errorf("damaged are %v, not %s only (%s is good)", got, model, other)
		}
		if n.tells(hex) != cluster.BlobDamaged || n.tells(manifest.DigestOf(config)) != cluster.BlobWhole {
			t.Errorf("%v", n.Published().Blobs)
		}
		if _, _, err := n.openBlob(hex); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a damaged blob is held: %v", err)
		}
		if err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: model}, nil); !errors.Is(err, errLastReplica) {
			t.Errorf("a fetch that cannot repair it ends with %v", err)
		}
		time.Sleep(3 * time.Hour)
		if asked := s.log(); len(asked) > 0 {
			t.Errorf("the engine was asked: %v", asked)
		}
		n.stop()
		n = w.node("a", s, dir, nil)
		time.Sleep(time.Second)
		if n.tells(hex) != cluster.BlobDamaged || !n.Published().Damaged[model] {
			t.Errorf("after a start it is told %q", n.tells(hex))
		}
		if err := os.WriteFile(s.blob(hex), weights, 0o644); err != nil { // its owner restores it
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		if n.tells(hex) != cluster.BlobWhole || len(n.Published().Damaged) > 0 {
			t.Errorf("a file that is right again is told %q", n.tells(hex))
		}
	})
}

func TestADamagedBlobIsReplacedFromAMemberWithEveryNameThatUsesIt(t *testing.T) {
	testenv.Tier(t, "long")
	synctest.Test(t, func(t *testing.T) {
		w, good, bad := newStores(t), newShelf(t), newShelf(t)
		weights, adapter, config, shared := random(1, 9<<20), random(2, 5<<20), []byte("{}"), random(3, 2<<20)
		var tuned string
		for _, s := range []*shelf{good, bad} {
			s.put("m", weights, shared, config)
			s.put("team/twin:v1", weights, shared, config)
			s.put("apart", shared, []byte("{ }"))
		}
		tuned = bad.put("tuned", weights, adapter, config) // whose adapter nobody else has
		hex := manifest.DigestOf(weights)
		before := bad.names()
		w.node("a", good, t.TempDir(), nil)
		n := w.replicaNode("b", bad, t.TempDir(), nil)
		time.Sleep(10 * time.Minute)
		bad.flip(hex)
		deleted := 0
		bad.hook(func(ask string) {
			if !strings.HasPrefix(ask, "delete ") {
				return
			}
			deleted++
			for _, data := range [][]byte{weights, adapter, config} {
				if p, err := n.spool.Get(manifest.DigestOf(data)); err != nil || p.Missing() > 0 {
					t.Errorf("%s: a blob is not in the spool yet: %v", ask, err)
				}
				if !n.isSynced(manifest.DigestOf(data)) {
					t.Errorf("%s: a loss of power takes a blob from the spool", ask)
				}
			}
			if p, err := n.spool.Get(manifest.DigestOf(shared)); err == nil {
				t.Errorf("a blob that stays was copied: %d", p.Size())
			}
			if _, err := os.Stat(filepath.Join(n.deps.DataDir, spoolDir, "manifests", tuned)); err != nil {
				t.Errorf("the manifest is not kept: %v", err)
			}
		}, nil)
		time.Sleep(80 * time.Minute)
		if !bad.right(hex) || !bad.right(manifest.DigestOf(adapter)) || !bad.right(manifest.DigestOf(shared)) {
			t.Errorf("the files are not whole")
		}
		if after := bad.names(); !maps.Equal(before, after) {
			t.Errorf("names are %v, were %v", after, before)
		}
		if n.tells(hex) != cluster.BlobWhole || len(n.Published().Damaged) > 0 || len(n.Published().Fetches) > 0 {
			t.Errorf("told is %v %v %v", n.tells(hex), n.Published().Damaged, n.Published().Fetches)
		}
		want := []string{
			"unload m:latest", "delete m:latest", "unload team/twin:v1", "delete team/twin:v1", "unload tuned:latest", "delete tuned:latest",
			"copy to m:latest", "copy to team/twin:v1", "copy to tuned:latest",
		}
		if asked := bad.log(); !slices.Equal(asked, want) || deleted != 3 {
			t.Errorf("the engine was asked %q", asked)
		}
		if all, err := n.spool.Digests(); err != nil || len(all) > 0 {
			t.Errorf("the spool still has %v %v", all, err)
		}
		if asked := good.log(); len(asked) > 0 {
			t.Errorf("the good engine was asked %q", asked)
		}
	})
}

func TestACrashInTheMiddleOfARepairLosesNoModel(t *testing.T) {
	testenv.Tier(t, "long")
	for _, at := range []string{"delete m:latest", "delete twin:latest", "copy to m:latest"} {
		t.Run(at, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, good, bad, dir := newStores(t), newShelf(t), newShelf(t), t.TempDir()
				weights := random(1, 9<<20)
				for _, s := range []*shelf{good, bad} {
					s.put("m", weights, []byte("{}"))
				}
				bad.put("twin", weights, []byte("{ }")) // which nobody else has
				before, hex := bad.names(), manifest.DigestOf(weights)
				w.node("a", good, t.TempDir(), nil)
				n := w.replicaNode("b", bad, dir, nil)
				time.Sleep(10 * time.Minute)
				bad.flip(hex)
				crashed := make(chan struct{})
				bad.hook(nil, func(ask string) {
					if ask != at {
						return
					}
					bad.hook(nil, nil)
					go func() {
						n.stop()
						close(crashed)
					}()
					<-n.dying.Done()
				})
				<-crashed
				if maps.Equal(bad.names(), before) && bad.right(hex) {
					t.Fatal("there was nothing to resume")
				}
				w.node("b", bad, dir, nil)
				time.Sleep(time.Minute)
				if after := bad.names(); !maps.Equal(before, after) || !bad.right(hex) {
					t.Errorf("names are %v, were %v", after, before)
				}
				if _, err := os.Stat(filepath.Join(dir, spoolDir, deletedFile)); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("names are still remembered as away: %v", err)
				}
			})
		})
	}
}

func TestATransferThatBringsAModelBackIsNotCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, good, bad := newStores(t), newShelf(t), newShelf(t)
		weights := random(1, 9<<20)
		good.put("m", weights, []byte("{}"))
		model := bad.put("mine", weights, []byte("{ }")) // which nobody else has
		w.place("mine", model, 1)
		hex := manifest.DigestOf(weights)
		w.node("a", good, t.TempDir(), nil)
		n := w.replicaNode("b", bad, t.TempDir(), nil)
		time.Sleep(10 * time.Minute)
		bad.flip(hex)
		var cancelled atomic.Int32
		bad.hook(func(ask string) {
			if ask != "pull" || !cancelled.CompareAndSwap(0, 1) {
				return
			}
			id := n.Transfers()[0].ID
			if err := n.CancelOn(t.Context(), "b", id); !errors.Is(err, ErrRepair) {
				t.Errorf("it is cancelled: %v", err)
			}
			n.Cancel(id) // as a node does whose asker does not know better
		}, nil)
		time.Sleep(80 * time.Minute)
		if cancelled.Load() != 1 || bad.names()["mine:latest"] != model || !bad.right(hex) {
			t.Errorf("after %d attempts to cancel there are %v", cancelled.Load(), bad.names())
		}
		if _, desired := w.state.DesiredModel("mine"); !desired {
			t.Error("the model is not wanted any more")
		}
	})
}

func TestADamagedModelThatWasPlacedIsReplacedFromTheRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, s, far := newStores(t), newShelf(t), t.TempDir()
		weights, config := random(1, 5<<20), []byte("{}")
		model := s.put("m", weights, config)
		registry := registrytest.New(far)
		if _, err := registry.Add("m", weights, config); err != nil {
			t.Fatal(err)
		}
		hex := manifest.DigestOf(weights)
		s.flip(hex)
		n := w.replicaNode("a", s, t.TempDir(), registry)
		time.Sleep(10 * time.Minute)
		if len(s.log()) > 0 || n.tells(hex) != cluster.BlobDamaged {
			t.Errorf("one that nobody placed: the engine was asked %q, told is %q", s.log(), n.tells(hex))
		}
		w.place("m", model, 1)
		time.Sleep(time.Minute)
		if !s.right(hex) || s.names()["m:latest"] != model || n.tells(hex) != cluster.BlobWhole {
			t.Errorf("it was not replaced: %v %v", s.names(), n.tells(hex))
		}
		if sent := registry.Sent(hex); sent != int64(len(weights)) {
			t.Errorf("the registry sent %d bytes", sent)
		}
	})
}

func TestADamagedModelIsReplacedFromTheNameThatItWasPulledBy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, s := newStores(t), newShelf(t)
		weights, config := random(1, 5<<20), []byte("{}")
		model := s.put("registry.test/u/m", weights, config)
		s.put("a-copy", weights, config)
		w.place("http://registry.test/u/m", model, 1)
		w.place("a-copy", model, 1)
		hex := manifest.DigestOf(weights)
		n := w.replicaNode("a", s, t.TempDir(), http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Scheme != "http" || r.URL.Host != "registry.test" {
				http.NotFound(rw, r)
				return
			}
			http.ServeContent(rw, r, "", time.Time{}, bytes.NewReader(weights))
		}))
		s.flip(hex)
		time.Sleep(80 * time.Minute)
		if !s.right(hex) || len(s.names()) != 2 || n.tells(hex) != cluster.BlobWhole {
			t.Errorf("it was not replaced: %v %v", s.names(), n.tells(hex))
		}
	})
}

func TestWhoIsToFetchADamagedModelWaitsForItsRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, good, bad := newStores(t), newShelf(t), newShelf(t)
		weights := random(1, 5<<20)
		var model string
		for _, s := range []*shelf{good, bad} {
			model = s.put("m", weights, []byte("{}"))
		}
		hex := manifest.DigestOf(weights)
		w.node("a", good, t.TempDir(), nil)
		n := w.replicaNode("b", bad, t.TempDir(), nil)
		time.Sleep(10 * time.Minute)
		bad.flip(hex)
		n.stock.SetDamaged(hex, blob.ErrWrong)
		if n.stock.Report().Blobs[hex].State == cluster.BlobWhole {
			t.Fatal("the damage was not found")
		}
		for range maxFetches + 1 { // they do not keep the repair from its own
			if err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: model}, nil); err != nil {
				t.Error(err)
			}
		}
		if !bad.right(hex) {
			t.Error("the fetch ended, and the file is not right")
		}
	})
}

func TestAnEngineThatNeverUnloadsAModelDoesNotHoldUpRepairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, good, bad := newStores(t), newShelf(t), newShelf(t)
		weights := random(1, 5<<20)
		for _, s := range []*shelf{good, bad} {
			s.put("m", weights, []byte("{}"))
		}
		hex := manifest.DigestOf(weights)
		w.node("a", good, t.TempDir(), nil)
		w.replicaNode("b", bad, t.TempDir(), nil)
		time.Sleep(10 * time.Minute)
		bad.hook(func(ask string) {
			if strings.HasPrefix(ask, "unload ") {
				time.Sleep(loadTimeout + time.Minute)
			}
		}, nil)
		bad.flip(hex)
		time.Sleep(100 * time.Minute)
		if !bad.right(hex) {
			t.Error("the blob is still damaged")
		}
	})
}

func TestANodeWithManyFilesDoesNotCheckTheLastOneAtEveryStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, s, dir := newStores(t), newShelf(t), t.TempDir()
		digests := []string{manifest.DigestOf([]byte("{}"))}
		for i := range 100 {
			name := strings.Repeat("m", 1+i%10) + strings.Repeat("n", i/10)
			s.put(name, []byte(name), []byte("{}"))
			digests = append(digests, manifest.DigestOf([]byte(name)))
		}
		for range 2 {
			n := w.node("a", s, dir, nil)
			time.Sleep(check.After + time.Second)
			n.stop()
		}
		n := w.node("a", s, dir, nil)
		for _, digest := range digests {
			if _, was := n.checkedAt(digest); !was {
				t.Errorf("the check of %s was never recorded", digest)
			}
		}
	})
}
