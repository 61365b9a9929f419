package models

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAManifestIsNotAwaitedFromANodeThatHasGoneToSleep(t *testing.T) {
	for condition, want := range map[cluster.Condition][]cluster.NodeID{
		cluster.Alive:   {"pc", "nas"},
		cluster.Suspect: {"nas", "pc"},
		cluster.Dead:    {"nas"},
	} {
		nas := &cluster.Node{ID: "nas", Condition: cluster.Alive}
		nas.Models = []cluster.Model{{Name: "m:latest", Digest: "d"}}
		view := cluster.NewView("self", time.Now(), []*cluster.Node{nas, {ID: "pc", Condition: condition}})
		m := &Models{deps: Deps{Self: "self", View: func() *cluster.View { return view }}}

		if got := m.manifestHolders(FetchRequest{Digest: "d", From: "pc"}); !slices.Equal(got, want) {
			t.Errorf("the requested node is %s: got %v, want %v", condition, got, want)
		}
	}
}
