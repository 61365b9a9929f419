package models

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func setManual(m *Models, isManual bool) {
	cfg := *m.config.Load()
	cfg.Manual = isManual
	m.Configure(cfg)
}

// A node of 0.7.0 does not know the setting, and sends all these orders.
func TestAManualNodeRefusesEveryOrderOfAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ctx := newStores(t), t.Context()
		leaders, own := newShelf(t), newShelf(t)
		missing := leaders.put("missing", random(1, 1<<10), []byte("{}"))
		held := leaders.put("held", random(2, 1<<10), []byte("{}"))
		own.put("held", random(2, 1<<10), []byte("{}"))
		leader := w.node("a", leaders, t.TempDir(), nil)
		w.node("b", own, t.TempDir(), nil, func(c *Config) { c.Manual = true })
		time.Sleep(time.Minute)

		for order, err := range map[string]error{
			"add":             leader.FetchOn(ctx, "b", FetchRequest{Name: "missing", Digest: missing}, nil),
			"replace":         leader.FetchOn(ctx, "b", FetchRequest{Name: "held", Digest: missing}, nil),
			"rm":              leader.RemoveOn(ctx, "b", "held", ""),
			"place --remove":  leader.askToRemove(ctx, "b", removal{Name: "held", Digest: held, Explicit: true}),
			"rm --everywhere": leader.discardOn(ctx, "b", discarding{Name: "held", Digest: held}),
		} {
			if err == nil || !strings.Contains(err.Error(), "b has models.manual") {
				t.Errorf("%s: got %v, want a refusal that names the node and the setting", order, err)
			}
		}
		if err := leader.RemoveOn(ctx, "b", "missing", ""); err != nil {
			t.Errorf("the removal of a model that it lacks: got %v, want no error", err)
		}
		if got := own.log(); len(got) > 0 {
			t.Errorf("its engine got %v, want no change", got)
		}
	})
}

func TestAManualNodeReportsACorruptedModelAndLeavesItAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, intact, own := newStores(t), newShelf(t), newShelf(t)
		weights := random(1, 1<<10)
		intact.put("m", weights, []byte("{}"))
		model := own.put("m", weights, []byte("{}"))
		own.flip(manifest.DigestOf(weights))
		w.node("a", intact, t.TempDir(), nil)
		n := w.replicaNode("b", own, t.TempDir(), nil, func(c *Config) { c.Manual = true })

		time.Sleep(30 * time.Minute)
		if got, isReported := own.log(), n.Published().Damaged[model]; len(got) > 0 || !isReported {
			t.Errorf("got the changes %v and reported=%v, want only a report", got, isReported)
		}

		// A repair that has deleted the model must bring it back, whatever the setting is by then.
		own.hook(nil, func(ask string) { setManual(n.Models, true) })
		setManual(n.Models, false)
		time.Sleep(10 * time.Minute)
		if !own.right(manifest.DigestOf(weights)) || len(own.models()) != 1 {
			t.Errorf("got %v after %v, want the repaired model", own.models(), own.log())
		}
	})
}

func TestSettingManualEndsAReplicationThatIsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, source, own := newStores(t), newShelf(t), newShelf(t)
		model := source.put("m", random(1, 4<<20), []byte("{}"))
		w.node("a", source, t.TempDir(), nil)
		n := w.node("b", own, t.TempDir(), nil, func(c *Config) { c.Bandwidth = minRate })
		time.Sleep(time.Minute)

		time.AfterFunc(time.Second, func() { setManual(n.Models, true) })
		err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: model}, nil)
		if !errors.Is(err, cluster.ErrNotAllowed) || len(own.models()) > 0 {
			t.Errorf("got %v and the models %v, want a refusal and none", err, own.models())
		}
	})
}
