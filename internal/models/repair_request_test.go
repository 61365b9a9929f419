package models

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// twins is the node pc with the originals m and tuned, which share their weights. The node a has intact replicas of both.
type twins struct {
	*stored
	t                *testing.T
	weights, adapter string
}

func newTwins(t *testing.T, change ...func(*Config)) twins {
	w, good, own := newStores(t), newShelf(t), newShelf(t)
	weights, adapter := random(1, 1<<10), random(2, 1<<10)
	for _, s := range []*shelf{good, own} {
		s.put("m", weights, []byte("{}"))
		s.put("tuned", weights, adapter, []byte("{}"))
	}
	own.modified = time.Unix(1, 0)

	w.node("a", good, t.TempDir(), nil)
	pc := w.node("pc", own, t.TempDir(), nil, change...)
	time.Sleep(time.Minute)
	return twins{stored: pc, t: t, weights: manifest.DigestOf(weights), adapter: manifest.DigestOf(adapter)}
}

func (x twins) manage(key string) {
	x.t.Helper()
	held, _ := x.localModel(key)
	if err := x.owners.Record(held, 1); err != nil {
		x.t.Fatal(err)
	}
}

func (x twins) wantUntouched() {
	x.t.Helper()
	if asked := x.shelf.log(); len(asked) > 0 {
		x.t.Errorf("the engine was asked %q, want nothing", asked)
	}
}

func noProgress(api.Progress) error { return nil }

func TestTheClusterLeavesAChangedFileAloneWhileAnOriginalUsesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTwins(t)
		x.manage("m:latest")
		x.shelf.flip(x.weights)
		time.Sleep(time.Hour)

		err := x.Fetch(t.Context(), FetchRequest{Name: "m", Digest: x.shelf.names()["m:latest"]}, nil)
		if !errors.Is(err, errOriginal) || !strings.Contains(err.Error(), "`ollamamax repair tuned:latest` on pc") {
			t.Errorf("a fetch ended with %v, want the command that repairs the original", err)
		}
		x.wantUntouched()

		x.shelf.drop("tuned")
		time.Sleep(2 * maxBackoff)
		if !x.shelf.right(x.weights) {
			t.Error("the file is still damaged, want it repaired once only a managed replica uses it")
		}
	})
}

func TestARepairRestoresAnOriginalThatNoCheckHasSeen(t *testing.T) {
	changes := map[string]func(x twins) error{
		"patched":   func(x twins) error { x.shelf.flip(x.weights); return nil },
		"rewritten": func(x twins) error { return os.WriteFile(x.shelf.blob(x.weights), []byte("shorter"), 0o644) },
		"deleted":   func(x twins) error { return os.Remove(x.shelf.blob(x.weights)) },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := newTwins(t, func(c *Config) { c.CheckRate = 0 })
				x.manage("tuned:latest")
				before := x.shelf.names()
				if err := change(x); err != nil {
					t.Fatal(err)
				}

				got, err := x.Repair(t.Context(), "M", noProgress)
				if err != nil || got.Restored != 1 || !slices.Equal(got.Shared, []string{"tuned:latest"}) {
					t.Fatalf("got %+v and %v, want one restored file, shared with tuned", got, err)
				}
				if after := x.shelf.names(); !x.shelf.right(x.weights) || !maps.Equal(before, after) {
					t.Errorf("got the models %v, want %v with intact weights", after, before)
				}
				if !x.isOriginal("m") || x.isOriginal("tuned") {
					t.Errorf("got the records %v, want m an original and tuned a managed replica, as before", x.owners.All())
				}
			})
		})
	}
}

func TestARepairWorksOnAManualNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTwins(t, func(c *Config) { c.Manual = true })
		x.shelf.flip(x.weights)
		if _, err := x.Repair(t.Context(), "m", noProgress); err != nil || !x.shelf.right(x.weights) || len(x.shelf.names()) != 2 {
			t.Errorf("got %v and the models %v, want both intact", err, x.shelf.names())
		}
	})
}

func TestARepairOfAnIntactModelChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTwins(t)
		x.shelf.flip(x.weights)
		time.Sleep(10 * time.Minute)
		x.shelf.flip(x.weights) // its owner undoes the edit

		got, err := x.Repair(t.Context(), "m", noProgress)
		if err != nil || got.Restored != 0 || len(x.stock.Damaged()) > 0 {
			t.Errorf("got %+v, %v and the damage %v, want an intact model", got, err, x.stock.Damaged())
		}
		if _, err := x.Repair(t.Context(), "other", noProgress); !errors.Is(err, cluster.ErrUnknownModel) {
			t.Errorf("got %v for a model that is not here, want %v", err, cluster.ErrUnknownModel)
		}
		x.wantUntouched()
	})
}

func TestARepairSparesAnotherOriginalsOwnEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTwins(t, func(c *Config) { c.CheckRate = 0 })
		x.shelf.flip(x.weights)
		x.shelf.flip(x.adapter)

		_, err := x.Repair(t.Context(), "m", noProgress)
		if err == nil || !strings.Contains(err.Error(), "`ollamamax repair tuned:latest`") {
			t.Errorf("got %v, want a refusal that names the other original", err)
		}
		x.wantUntouched()
		if got, err := x.Repair(t.Context(), "tuned", noProgress); err != nil || got.Restored != 2 {
			t.Errorf("got %+v and %v, want two restored files", got, err)
		}
	})
}

func TestARepairDeletesNothingAfterItsUserHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTwins(t)
		x.shelf.flip(x.weights)

		ctx, cancel := context.WithTimeout(t.Context(), outOfServiceDelay/2)
		defer cancel()
		if _, err := x.Repair(ctx, "m", noProgress); err == nil {
			t.Error("got a success, want the repair interrupted")
		}
		time.Sleep(time.Hour)
		x.wantUntouched()
	})
}

func TestARepairOnALoneNodeNeedsTheRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, registry := newShelf(t), registrytest.New(t.TempDir())
		weights, config := random(1, 1<<10), []byte("{}")
		s.put("m", weights, config)
		s.flip(manifest.DigestOf(weights))
		n := newStores(t).node("a", s, t.TempDir(), registry)

		_, err := n.Repair(t.Context(), "m", noProgress)
		if err == nil || !strings.Contains(err.Error(), "nothing was changed") || len(s.log()) > 0 {
			t.Errorf("got %v, and the engine was asked %q, want a failure that changes nothing", err, s.log())
		}
		t.Log(err)

		if _, err := registry.Add("m", weights, config); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Repair(t.Context(), "m", noProgress); err != nil || !s.right(manifest.DigestOf(weights)) {
			t.Errorf("got %v, want the registry's file", err)
		}
	})
}
