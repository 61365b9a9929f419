package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAReplacementIsPromisedOnlyIfItCanCome(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(*world)
		isPromised bool
	}{
		"a spare node":        {func(*world) {}, true},
		"no placement":        {func(w *world) { clear(w.desired) }, false},
		"no quorum":           {func(w *world) { w.quorum = false }, false},
		"the spare is manual": {func(w *world) { w.node("spare").ManualModels = true }, false},
		"enough replicas":     {func(w *world) { w.node("spare").Models = w.node("desk").Models }, false},
		"named nodes": {func(w *world) {
			w.desired["shared:latest"] = cluster.Desired{Name: "shared", Digest: digest, Replicas: 2, Nodes: []cluster.NodeID{"id-desk", "id-attic"}}
		}, false},
	} {
		w := newWorld("desk", "attic", "spare")
		w.node("spare").Models = nil
		w.node("attic").Models = w.node("attic").Models[:1]
		c.change(w)
		w.pass(time.Minute)
		w.dies("attic")
		w.pass(time.Minute)

		var text string
		for _, i := range w.book.list() {
			if i.Class == cluster.NodeDead {
				text = i.Cluster
			}
		}
		if text == "" || strings.Contains(text, "replaced after 10m") != c.isPromised {
			t.Errorf("%s: got %q, want a promise of a replacement: %v", name, text, c.isPromised)
		}
	}
}
